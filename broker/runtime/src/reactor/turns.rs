//! The event loop of a shard: each iteration runs the ready tasks, then enters the kernel once.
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
const BUSY: Duration = Duration::from_micros(500);
/// The interval at which glommio is polled while it has operations in progress.
const GLOMMIO_BUSY: Duration = Duration::from_micros(100);
/// The interval at which glommio is polled otherwise, so that it closes dropped files.
const GLOMMIO_IDLE: Duration = Duration::from_secs(1);

thread_local! {
    static CURRENT: RefCell<Option<Rc<Turns>>> = const { RefCell::new(None) };
}

/// The event loop state of one thread.
pub(crate) struct Turns {
    pub ring: Rc<Ring>,
    pub timers: Timers,
    ready: RefCell<VecDeque<Runnable>>,
    remote: Arc<Remote>,
    /// The waker of the enclosing glommio task, while the loop sleeps in glommio.
    sleeper: Cell<Option<Waker>>,
    glommio_operations: Cell<usize>,
}

/// Tasks that other threads have woken.
struct Remote {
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
pub(crate) fn current() -> Rc<Turns> {
    CURRENT.with_borrow(Clone::clone).expect("this is the thread of an executor")
}

/// Awaits an operation of glommio's rings or blocking thread. Without this wrapper, such a future makes
/// progress only once a second.
pub async fn with_glommio<F: Future>(future: F) -> F::Output {
    struct InProgress(Rc<Turns>);
    impl Drop for InProgress {
        fn drop(&mut self) {
            self.0.glommio_ended();
        }
    }
    let in_progress = InProgress(current());
    in_progress.0.glommio_begun();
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

impl Remote {
    /// Schedules a woken task of this shard. May be called from any thread.
    fn schedule(self: &Arc<Self>, task: Runnable) {
        let here = CURRENT.try_with(|current| current.borrow().clone()).ok().flatten();
        if let Some(turns) = here.filter(|turns| Arc::ptr_eq(&turns.remote, self)) {
            turns.ready.borrow_mut().push_back(task);
            return turns.wake();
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

impl Turns {
    /// Creates the event loop for a thread that runs a glommio executor.
    pub fn new(defers_results: bool) -> io::Result<Rc<Turns>> {
        let signal = eventfd(0)?;
        // SAFETY: the descriptor is new, and has no other owner.
        let signalled = unsafe { BufferedFile::from_raw_fd(signal.try_clone()?.into_raw_fd()) };
        let turns = Turns::with(Ring::new(signal.as_raw_fd(), defers_results)?, signal)?;
        let sleeping = Rc::downgrade(&turns);
        glommio::spawn_local(async move {
            loop {
                // An interrupted read only causes a spurious wakeup.
                let _ = signalled.read_at(0, size_of::<u64>()).await;
                let Some(turns) = sleeping.upgrade() else { return };
                turns.wake();
            }
        })
        .detach();
        Ok(turns)
    }

    /// Creates the event loop for a thread without glommio. [`EventLoop::run`] then completes in one poll.
    pub fn on_epoll() -> io::Result<Rc<Turns>> {
        Turns::with(Ring::on_epoll()?, eventfd(0)?)
    }

    fn with(ring: Rc<Ring>, glommio_signal: File) -> io::Result<Rc<Turns>> {
        Ok(Rc::new(Turns {
            ring,
            timers: Timers::default(),
            ready: RefCell::default(),
            remote: Arc::new(Remote {
                woken: Mutex::default(),
                signal: eventfd(libc::EFD_NONBLOCK)?,
                glommio_signal,
                sleeps_in_glommio: AtomicBool::new(false),
            }),
            sleeper: Cell::new(None),
            glommio_operations: Cell::new(0),
        }))
    }

    /// Spawns a task and polls it once immediately.
    pub fn spawn<F: Future + 'static>(&self, future: F) -> Task<F::Output> {
        let remote = Arc::clone(&self.remote);
        let (runnable, task) = async_task::spawn_local(future, move |task| remote.schedule(task));
        runnable.run();
        task
    }

    pub fn glommio_begun(&self) {
        self.glommio_operations.update(|count| count + 1);
    }

    /// Called when a glommio operation completes or is dropped.
    pub fn glommio_ended(&self) {
        self.glommio_operations.update(|count| count - 1);
    }

    /// Runs the loop until `main` completes. An idle shard busy-polls for `spin` before it sleeps.
    pub async fn run<F: Future + 'static>(self: Rc<Self>, spin: Duration, main: F) -> F::Output {
        CURRENT.set(Some(Rc::clone(&self)));
        self.spawn(Rc::clone(&self).take_remote_wakes()).detach();
        let main = self.spawn(main);
        let (mut worked, mut glommio_looked) = (Instant::now(), Instant::now());
        loop {
            let mut now = Instant::now();
            self.timers.wake_due(now);
            if !self.is_idle() {
                now = self.run_ready(now);
                worked = now;
            }
            if main.is_finished() {
                self.end();
                return main.await;
            }
            let patience = match self.is_idle() && now - worked >= spin {
                true => self.timers.next().map_or(GLOMMIO_IDLE, |due| (due - now).min(GLOMMIO_IDLE)),
                false => Duration::ZERO,
            };
            let is_needed = self.glommio_operations.get() > 0;
            let is_due = now - glommio_looked >= if is_needed { GLOMMIO_BUSY } else { GLOMMIO_IDLE };
            if (is_due || is_needed && !patience.is_zero()) && self.ring.is_io_uring() {
                self.sleep_in_glommio(if is_needed { patience } else { Duration::ZERO }).await;
                glommio_looked = Instant::now();
            } else {
                self.ring.enter(patience);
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
    fn run_ready(&self, began: Instant) -> Instant {
        loop {
            let round = self.ready.borrow().len();
            for task in (0..round).map_while(|_| self.next_ready()) {
                task.run();
            }
            let now = Instant::now();
            if self.is_idle() || now - began >= BUSY {
                return now;
            }
        }
    }

    /// Yields to glommio, which sleeps until there is an event in its rings or the shard's, or `timeout`
    /// expires.
    async fn sleep_in_glommio(&self, patience: Duration) {
        // The order matters: a completion is either reaped now or signaled.
        self.remote.sleeps_in_glommio.store(true, SeqCst);
        self.ring.signal_results(true);
        self.ring.enter(Duration::ZERO);
        let mut timer = pin!(glommio::timer::sleep(patience));
        let mut has_slept = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut has_slept, true) {
                return Poll::Ready(());
            }
            // glommio does not poll its rings while a task is ready, so this task is woken through the
            // eventfd instead of its waker.
            if patience.is_zero() || !self.is_idle() || timer.as_mut().poll(cx).is_ready() {
                raise(&self.remote.glommio_signal);
            }
            self.sleeper.set(Some(cx.waker().clone()));
            Poll::Pending
        })
        .await;
        self.sleeper.take();
        self.remote.sleeps_in_glommio.store(false, SeqCst);
        self.ring.signal_results(false);
        self.ring.enter(Duration::ZERO);
    }

    fn wake(&self) {
        self.sleeper.take().into_iter().for_each(Waker::wake);
    }

    async fn take_remote_wakes(self: Rc<Self>) {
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

    /// Drops the tasks that are ready or wait for the ring or a timer, which closes their sockets. No write
    /// outlasts the shard.
    fn end(&self) {
        self.ring.wake_all();
        self.timers.wake_all();
        while self.next_ready().is_some() {}
        self.ring.enter(Duration::ZERO);
        while self.ring.uses_files() {
            self.ring.enter(GLOMMIO_IDLE);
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
                Arc::new(Remote { woken: Mutex::default(), signal, glommio_signal, sleeps_in_glommio });
            let (runnable, _task) = async_task::spawn(async {}, |_| {});
            remote.schedule(runnable);
            let is_raised = |mut eventfd: &File| eventfd.read(&mut [0; 8]).is_ok();
            assert_eq!((is_raised(&remote.signal), is_raised(&remote.glommio_signal)), (true, sleeps));
            ManuallyDrop::into_inner(remote.woken.lock().unwrap().remove(0)).run();
        }
    }
}
