//! The event loop of a shard: each iteration runs the ready tasks, then polls for I/O, normally with one
//! system call.
//!
//! Each time glommio's own loop sleeps and wakes, it makes about ten system calls, sets two timers and
//! interrupts the process's other cores (membarrier). All of a shard's tasks therefore run inside one glommio
//! task, which sleeps in [`Ring`]. glommio opens, resizes and closes files, and provides the thread for
//! blocking calls. While such an operation is in progress ([`with_glommio`]), the shard sleeps in glommio,
//! and the ring wakes it through an eventfd.
//!
//! On epoll, the same loop runs without glommio.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fs::File;
use std::future::poll_fn;
use std::io::{self, Read, Write};
use std::mem::ManuallyDrop;
use std::os::fd::{AsRawFd, FromRawFd, IntoRawFd};
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use async_task::{Runnable, Task};
use glommio::io::BufferedFile;

use super::ring::Ring;
use super::timer::Timers;

/// How long ready tasks may run before the ring is polled. The current round of tasks finishes first.
const TASK_TIME_SLICE: Duration = Duration::from_micros(500);
/// The interval at which glommio is polled while it has operations in progress.
const GLOMMIO_BUSY_INTERVAL: Duration = Duration::from_micros(100);
/// The interval at which glommio is polled otherwise, so that it closes dropped files.
const GLOMMIO_IDLE_INTERVAL: Duration = Duration::from_secs(1);

thread_local! {
    static CURRENT: RefCell<Option<Rc<EventLoop>>> = const { RefCell::new(None) };
}

/// The event loop state of one thread.
pub(crate) struct EventLoop {
    pub ring: Rc<Ring>,
    pub timers: Timers,
    ready: RefCell<VecDeque<Runnable>>,
    remote: Arc<RemoteQueue>,
    /// The waker of the enclosing glommio task, while the loop sleeps in glommio.
    glommio_waker: Cell<Option<Waker>>,
    glommio_operations: Cell<usize>,
}

/// Tasks that other threads have woken.
struct RemoteQueue {
    /// Tasks that remain after the shard has stopped are leaked, because only its thread may drop them.
    woken: Mutex<Vec<ManuallyDrop<Runnable>>>,
    /// The eventfd that the shard's ring polls.
    signal: File,
    /// The eventfd that ends a sleep in glommio.
    glommio_signal: File,
    sleeps_in_glommio: AtomicBool,
}

/// Returns this thread's event loop. Panics outside an executor thread.
#[inline]
pub(crate) fn current() -> Rc<EventLoop> {
    CURRENT.with_borrow(Clone::clone).expect("must be called on an executor thread")
}

/// Awaits an operation of glommio's rings or blocking thread. Without this wrapper, such a future makes
/// progress only once a second.
pub(crate) async fn with_glommio<F: Future>(future: F) -> F::Output {
    struct InProgress(Rc<EventLoop>);
    impl Drop for InProgress {
        fn drop(&mut self) {
            self.0.glommio_operation_finished();
        }
    }
    let in_progress = InProgress(current());
    in_progress.0.glommio_operation_started();
    future.await
}

fn eventfd(flags: libc::c_int) -> io::Result<File> {
    // SAFETY: the call takes no pointers. The descriptor is new, and has no other owner.
    unsafe {
        let descriptor = libc::eventfd(0, libc::EFD_CLOEXEC | flags);
        if descriptor < 0 { Err(io::Error::last_os_error()) } else { Ok(File::from_raw_fd(descriptor)) }
    }
}

fn raise(mut eventfd: &File) {
    eventfd.write_all(&1u64.to_ne_bytes()).expect("the counter of an eventfd does not overflow");
}

impl RemoteQueue {
    /// Schedules a woken task of this shard. May be called from any thread.
    fn schedule(self: &Arc<Self>, task: Runnable) {
        let local = CURRENT.try_with(|current| current.borrow().clone()).ok().flatten();
        if let Some(event_loop) = local.filter(|event_loop| Arc::ptr_eq(&event_loop.remote, self)) {
            event_loop.ready.borrow_mut().push_back(task);
            return event_loop.wake();
        }
        let mut woken = self.woken.lock().expect("no panic while locked");
        woken.push(ManuallyDrop::new(task));
        let is_first = woken.len() == 1;
        drop(woken);
        if is_first {
            raise(&self.signal);
            // The ring would forward the wakeup, but Linux defers an eventfd signal that is caused by another
            // one for an RCU grace period, about 10 ms.
            if self.sleeps_in_glommio.load(SeqCst) {
                raise(&self.glommio_signal);
            }
        }
    }
}

impl EventLoop {
    /// Creates the event loop for a thread that runs a glommio executor.
    pub(crate) fn new(defer_taskrun: bool) -> io::Result<Rc<EventLoop>> {
        let signal = eventfd(0)?;
        // SAFETY: the descriptor is new, and has no other owner.
        let signal_reader = unsafe { BufferedFile::from_raw_fd(signal.try_clone()?.into_raw_fd()) };
        let event_loop = EventLoop::with_ring(Ring::new(signal.as_raw_fd(), defer_taskrun)?, signal)?;
        let weak_loop = Rc::downgrade(&event_loop);
        glommio::spawn_local(async move {
            loop {
                // An interrupted read only causes a spurious wakeup.
                let _ = signal_reader.read_at(0, size_of::<u64>()).await;
                let Some(event_loop) = weak_loop.upgrade() else { return };
                event_loop.wake();
            }
        })
        .detach();
        Ok(event_loop)
    }

    /// Creates the event loop for a thread without glommio. [`EventLoop::run`] then completes in one poll.
    pub(crate) fn on_epoll() -> io::Result<Rc<EventLoop>> {
        EventLoop::with_ring(Ring::on_epoll()?, eventfd(0)?)
    }

    fn with_ring(ring: Rc<Ring>, glommio_signal: File) -> io::Result<Rc<EventLoop>> {
        Ok(Rc::new(EventLoop {
            ring,
            timers: Timers::default(),
            ready: RefCell::default(),
            remote: Arc::new(RemoteQueue {
                woken: Mutex::default(),
                signal: eventfd(libc::EFD_NONBLOCK)?,
                glommio_signal,
                sleeps_in_glommio: AtomicBool::new(false),
            }),
            glommio_waker: Cell::new(None),
            glommio_operations: Cell::new(0),
        }))
    }

    /// Spawns a task and polls it once immediately.
    pub(crate) fn spawn<F: Future + 'static>(&self, future: F) -> Task<F::Output> {
        let remote = Arc::clone(&self.remote);
        let (runnable, task) = async_task::spawn_local(future, move |task| remote.schedule(task));
        runnable.run();
        task
    }

    pub(crate) fn glommio_operation_started(&self) {
        self.glommio_operations.update(|count| count + 1);
    }

    /// Called when a glommio operation completes or is dropped.
    pub(crate) fn glommio_operation_finished(&self) {
        self.glommio_operations.update(|count| count - 1);
    }

    /// Runs the loop until `main` completes. An idle shard busy-polls for `spin` before it sleeps.
    pub(crate) async fn run<F: Future + 'static>(self: Rc<Self>, spin: Duration, main: F) -> F::Output {
        CURRENT.set(Some(Rc::clone(&self)));
        self.spawn(Rc::clone(&self).drain_remote_queue()).detach();
        let main = self.spawn(main);
        let (mut last_busy, mut last_glommio_poll) = (Instant::now(), Instant::now());
        loop {
            let mut now = Instant::now();
            self.timers.wake_expired(now);
            if !self.is_idle() {
                now = self.run_ready(now);
                last_busy = now;
            }
            if main.is_finished() {
                self.shut_down();
                return main.await;
            }
            let timeout = match self.is_idle() && now - last_busy >= spin {
                true => self
                    .timers
                    .next_deadline()
                    .map_or(GLOMMIO_IDLE_INTERVAL, |deadline| (deadline - now).min(GLOMMIO_IDLE_INTERVAL)),
                false => Duration::ZERO,
            };
            let is_glommio_busy = self.glommio_operations.get() > 0;
            let is_due = now - last_glommio_poll
                >= if is_glommio_busy { GLOMMIO_BUSY_INTERVAL } else { GLOMMIO_IDLE_INTERVAL };
            if (is_due || is_glommio_busy && !timeout.is_zero()) && self.ring.is_io_uring() {
                self.sleep_in_glommio(if is_glommio_busy { timeout } else { Duration::ZERO }).await;
                last_glommio_poll = Instant::now();
            } else {
                self.ring.enter(timeout);
            }
        }
    }

    fn is_idle(&self) -> bool {
        self.ready.borrow().is_empty()
    }

    fn next_ready(&self) -> Option<Runnable> {
        self.ready.borrow_mut().pop_front()
    }

    /// Runs ready tasks in wake order, and returns the current time.
    fn run_ready(&self, started_at: Instant) -> Instant {
        loop {
            let round = self.ready.borrow().len();
            for task in (0..round).map_while(|_| self.next_ready()) {
                task.run();
            }
            let now = Instant::now();
            if self.is_idle() || now - started_at >= TASK_TIME_SLICE {
                return now;
            }
        }
    }

    /// Yields to glommio, which sleeps until there is an event in its rings or the shard's, or `timeout`
    /// expires.
    async fn sleep_in_glommio(&self, timeout: Duration) {
        // The order matters: a completion is either reaped now or signaled.
        self.remote.sleeps_in_glommio.store(true, SeqCst);
        self.ring.set_eventfd_enabled(true);
        self.ring.enter(Duration::ZERO);
        let mut timer = pin!(glommio::timer::sleep(timeout));
        let mut has_slept = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut has_slept, true) {
                return Poll::Ready(());
            }
            // glommio does not poll its rings while a task is ready, so this task is woken through the
            // eventfd instead of its waker.
            if timeout.is_zero() || !self.is_idle() || timer.as_mut().poll(cx).is_ready() {
                raise(&self.remote.glommio_signal);
            }
            self.glommio_waker.set(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await;
        self.glommio_waker.take();
        self.remote.sleeps_in_glommio.store(false, SeqCst);
        self.ring.set_eventfd_enabled(false);
        self.ring.enter(Duration::ZERO);
    }

    fn wake(&self) {
        self.glommio_waker.take().into_iter().for_each(Waker::wake);
    }

    async fn drain_remote_queue(self: Rc<Self>) {
        let mut signal = &self.remote.signal;
        loop {
            // Errors are ignored, because a spurious check is harmless. The eventfd is cleared before
            // draining, so a later wakeup signals it again.
            let _ = self.ring.ready(signal.as_raw_fd(), libc::POLLIN).await;
            let _ = signal.read(&mut [0; size_of::<u64>()]);
            let mut woken = self.remote.woken.lock().expect("no panic while locked");
            self.ready.borrow_mut().extend(woken.drain(..).map(ManuallyDrop::into_inner));
        }
    }

    /// Drops the tasks that are ready or wait for the ring or a timer, which closes their sockets. Then
    /// waits for the ring's file operations, so that none outlasts the shard.
    fn shut_down(&self) {
        self.ring.wake_all();
        self.timers.wake_all();
        while self.next_ready().is_some() {}
        self.ring.enter(Duration::ZERO);
        while self.ring.has_file_io_in_flight() {
            self.ring.enter(GLOMMIO_IDLE_INTERVAL);
        }
        CURRENT.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_thread_signals_glommio_directly_only_while_the_shard_sleeps_there() {
        for sleeps in [false, true] {
            let [signal, glommio_signal] = [(); 2].map(|()| eventfd(libc::EFD_NONBLOCK).unwrap());
            let sleeps_in_glommio = AtomicBool::new(sleeps);
            let remote =
                Arc::new(RemoteQueue { woken: Mutex::default(), signal, glommio_signal, sleeps_in_glommio });
            let (runnable, _task) = async_task::spawn(async {}, |_| {});
            remote.schedule(runnable);
            let is_raised = |mut eventfd: &File| eventfd.read(&mut [0; 8]).is_ok();
            assert_eq!((is_raised(&remote.signal), is_raised(&remote.glommio_signal)), (true, sleeps));
            ManuallyDrop::into_inner(remote.woken.lock().unwrap().remove(0)).run();
        }
    }
}
