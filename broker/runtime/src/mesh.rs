//! Calls between shards: a closure is sent to the target shard, and its output is sent back.
//!
//! Each ordered pair of shards has one queue, so calls from one shard to another start in the order in which
//! they were made. A queue never blocks its sender, and is bounded indirectly: requests in flight are charged
//! to the memory budget, and while [`IN_FLIGHT_MAX`] or more calls to one shard are in flight,
//! [`Mesh::is_congested`] is true and connections are not read.
//!
//! Threads other than shards make calls through a `MeshHandle`.
//!
//! Responses return through the same queues and are delivered by the calling shard's receiver task, so a
//! burst of responses costs only one cross-thread wakeup.

pub(crate) mod handle;

pub use handle::MeshHandle;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::{Future, Ready};
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use futures::future::{Either, LocalBoxFuture};
use tokio::sync::oneshot;

use crate::placement::ShardId;
use crate::watchdog::ProgressSignal;

/// The number of calls in flight to one shard at which the calling shard stops reading requests from sockets.
pub const IN_FLIGHT_MAX: usize = 4096;

/// The number of messages handled before yielding to the shard's other tasks.
const BATCH_MAX: usize = 256;

type Message<S> = Box<dyn FnOnce(&Rc<S>) + Send>;

/// The incoming queues of a shard: one per sending shard, and one for all other threads.
struct Inbox<S> {
    queues: Vec<Mutex<VecDeque<Message<S>>>>,
    /// Holds the inbox signal, which a sender raises after queuing and the receiver clears before draining.
    progress_signal: Arc<ProgressSignal>,
}

impl<S> Inbox<S> {
    fn push(&self, sender: ShardId, message: Message<S>) {
        self.push_to(sender.0, message);
    }

    fn push_to(&self, queue: usize, message: Message<S>) {
        self.queues[queue].lock().expect("no panic while locked").push_back(message);
        self.progress_signal.inbox().raise();
    }
}

/// Calls each shard with `f`, and returns the outputs in shard order.
async fn call_each<F: Clone, C: Future>(
    shards: impl Iterator<Item = ShardId>,
    f: F,
    call: impl Fn(ShardId, F) -> C,
) -> Vec<C::Output> {
    crate::join_all(shards.map(|target| call(target, f.clone()))).await
}

/// One shard's end of the mesh. `S` is the state that calls run on: the broker's `Shard`.
pub struct Mesh<S: 'static> {
    id: ShardId,
    inboxes: Arc<[Inbox<S>]>,
    state: RefCell<Weak<S>>,
    in_flight: Vec<Cell<usize>>,
    congestion_waiters: RefCell<Vec<Waker>>,
    counters: Counters,
}

#[derive(Default)]
struct Counters {
    calls: Cell<u64>,
    local_calls: Cell<u64>,
    received: Cell<u64>,
    wakes: Cell<u64>,
}

/// Traffic counters of one shard's end of the mesh.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MeshStats {
    /// Calls made to other shards.
    pub calls: u64,
    /// Calls from the shard to itself, which bypass the queues.
    pub local_calls: u64,
    /// Messages received, both calls and responses.
    pub received: u64,
    /// How often the receiver task started to drain the queues.
    pub wakes: u64,
    /// Calls to other shards that await a response.
    pub in_flight: u64,
}

/// Creates a mesh. Element `n` of the result and of `progress_signals` belongs to shard `n`.
pub fn mesh<S>(progress_signals: &[Arc<ProgressSignal>]) -> Vec<MeshBuilder<S>> {
    let shards = progress_signals.len();
    let inbox = |progress_signal: &Arc<ProgressSignal>| Inbox {
        queues: (0..=shards).map(|_| Mutex::new(VecDeque::new())).collect(),
        progress_signal: progress_signal.clone(),
    };
    let inboxes: Arc<[Inbox<S>]> = progress_signals.iter().map(inbox).collect();
    (0..shards).map(|id| MeshBuilder { id: ShardId(id), inboxes: inboxes.clone() }).collect()
}

/// The `Send` part of a [`Mesh`], which is moved to the shard's thread and built there.
pub struct MeshBuilder<S> {
    id: ShardId,
    inboxes: Arc<[Inbox<S>]>,
}

impl<S> MeshBuilder<S> {
    pub fn id(&self) -> ShardId {
        self.id
    }

    /// Builds the shard's end of the mesh. Then call [`Mesh::attach`] and spawn [`Mesh::run`].
    pub fn build(self) -> Mesh<S> {
        let shards = self.inboxes.len();
        Mesh {
            id: self.id,
            inboxes: self.inboxes,
            state: RefCell::new(Weak::new()),
            in_flight: vec![Cell::new(0); shards],
            congestion_waiters: RefCell::default(),
            counters: Counters::default(),
        }
    }
}

/// Provides access to the mesh from the state that calls run on, so that responses can be sent back.
pub trait HasMesh: Sized {
    fn mesh(&self) -> &Mesh<Self>;
}

impl<S: HasMesh> Mesh<S> {
    /// Sets the state that calls run on.
    pub fn attach(&self, state: &Rc<S>) {
        *self.state.borrow_mut() = Rc::downgrade(state);
    }

    /// The shard that this end belongs to.
    pub fn id(&self) -> ShardId {
        self.id
    }

    /// All shards, including this one.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> + use<S> {
        (0..self.inboxes.len()).map(ShardId)
    }

    /// Runs `f` on `target` and returns the output of its future.
    ///
    /// The call is sent before this function returns, whether or not the result is awaited. The target calls
    /// `f` and polls its future once before it starts the next call, in send order. For the local shard, this
    /// happens before this function returns. The result never completes if the target has stopped, which
    /// happens only at broker shutdown.
    pub fn call<F, Fut, R>(&self, target: ShardId, f: F) -> impl Future<Output = R> + use<S, F, Fut, R>
    where
        F: FnOnce(&Rc<S>) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
        R: Send + 'static,
    {
        // There are many call sites, so all code that does not depend on `F` is in functions that are generic
        // only over `R`.
        if target == self.id {
            self.record_local_call();
            return Either::Left(poll_eagerly(boxed(f, &self.attached_state())));
        }
        let (caller, response) = self.expect_response(target);
        let message = move |state: &Rc<S>| caller.respond(state, boxed(f, state));
        self.inboxes[target.0].push(self.id, Box::new(message));
        Either::Right(response)
    }

    /// Counts a call to another shard, and returns both ends of its response channel.
    fn expect_response<R>(&self, target: ShardId) -> (Caller<R>, impl Future<Output = R> + use<S, R>) {
        increment(&self.counters.calls);
        increment_by(&self.in_flight[target.0], 1);
        let (sender, receiver) = oneshot::channel();
        // The shard watchdog counts the call as work until the response is consumed.
        let work = self.progress_signal().begin_work();
        let response = async move {
            let _work = work;
            receive(receiver).await
        };
        (Caller { origin: self.id, sender }, response)
    }

    /// Runs `f` on `target`, in send order, without waiting for it.
    pub fn send<F>(&self, target: ShardId, f: F)
    where
        F: FnOnce(&Rc<S>) + Send + 'static,
    {
        // `call` sends eagerly, so its future can be dropped.
        drop(self.call(target, move |state| {
            f(state);
            std::future::ready(())
        }));
    }

    fn attached_state(&self) -> Rc<S> {
        self.state.borrow().upgrade().expect("attached before the first call")
    }

    /// Counts a local call. Callers that need no eager first poll bypass the mesh and call only this.
    pub fn record_local_call(&self) {
        increment(&self.counters.local_calls);
    }

    /// Runs `f` on every shard, including this one, and returns the outputs in shard order.
    pub async fn call_all<F, Fut, R>(&self, f: F) -> Vec<R>
    where
        F: FnOnce(&Rc<S>) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = R> + 'static,
        R: Send + 'static,
    {
        call_each(self.shards(), f, |target, f| self.call(target, f)).await
    }

    fn progress_signal(&self) -> &Arc<ProgressSignal> {
        &self.inboxes[self.id.0].progress_signal
    }

    fn on_response(&self, target: ShardId) {
        let in_flight = self.in_flight[target.0].get() - 1;
        self.in_flight[target.0].set(in_flight);
        if in_flight < IN_FLIGHT_MAX && !self.congestion_waiters.borrow().is_empty() {
            self.congestion_waiters.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Whether too many calls to any shard are in flight. If so, the calling task is woken when that may have
    /// changed.
    pub fn is_congested(&self, cx: &mut Context<'_>) -> bool {
        let congested = self.in_flight.iter().any(|in_flight| in_flight.get() >= IN_FLIGHT_MAX);
        if congested {
            let mut waiters = self.congestion_waiters.borrow_mut();
            if !waiters.last().is_some_and(|last| last.will_wake(cx.waker())) {
                waiters.push(cx.waker().clone());
            }
        }
        congested
    }

    /// The receiver task, which never completes. Spawn it once on the shard, before the first call.
    pub fn run(&self) -> impl Future<Output = ()> + use<S> {
        let state = self.attached_state();
        async move {
            loop {
                state.mesh().drain_inbox(&state).await;
            }
        }
    }

    /// Waits for messages and handles the queued ones, yielding after every [`BATCH_MAX`].
    async fn drain_inbox(&self, state: &Rc<S>) {
        let inbox = &self.inboxes[self.id.0];
        inbox.progress_signal.inbox().raised().await;
        inbox.progress_signal.record_progress();
        increment(&self.counters.wakes);
        let mut handled = 0;
        for queue in &inbox.queues {
            // For fairness among senders, messages that arrive during this pass wait for the next one. They
            // raise the signal again.
            let queued = queue.lock().expect("no panic while locked").len();
            for _ in 0..queued {
                let message = queue.lock().expect("no panic while locked").pop_front();
                let Some(message) = message else { break };
                increment(&self.counters.received);
                message(state);
                handled += 1;
                if handled % BATCH_MAX == 0 {
                    // Messages may remain, and the shard watchdog must see them as pending.
                    inbox.progress_signal.inbox().raise();
                    crate::yield_now().await;
                }
            }
        }
    }

    pub fn stats(&self) -> MeshStats {
        MeshStats {
            calls: self.counters.calls.get(),
            local_calls: self.counters.local_calls.get(),
            received: self.counters.received.get(),
            wakes: self.counters.wakes.get(),
            in_flight: self.in_flight.iter().map(|in_flight| in_flight.get() as u64).sum(),
        }
    }
}

/// The return address of a call from another shard.
struct Caller<R> {
    origin: ShardId,
    sender: oneshot::Sender<R>,
}

impl<R: Send + 'static> Caller<R> {
    /// Starts `future` on this shard, and sends its output to the calling shard.
    fn respond<S: HasMesh + 'static>(self, state: &Rc<S>, future: LocalBoxFuture<'static, R>) {
        let Caller { origin, sender } = self;
        // The shard watchdog counts the call as work until the response is sent.
        let work = state.mesh().progress_signal().begin_work();
        let state = Rc::clone(state);
        run_eagerly(future, move |output| {
            let responder = state.mesh().id;
            let deliver = move |state: &Rc<S>| {
                state.mesh().on_response(responder);
                // The caller may have dropped the call.
                let _ = sender.send(output);
            };
            state.mesh().inboxes[origin.0].push(responder, Box::new(deliver));
            drop(work);
        });
    }
}

/// Calls `f` and erases the type of its future, because the compiler copies a future's code into every
/// codegen unit that polls it by its concrete type.
#[inline(never)]
fn boxed<S, Fut: Future + 'static>(
    f: impl FnOnce(&Rc<S>) -> Fut,
    state: &Rc<S>,
) -> LocalBoxFuture<'static, Fut::Output> {
    Box::pin(f(state))
}

/// Polls `future` once immediately. The caller drives it from then on.
fn poll_eagerly<R>(mut future: LocalBoxFuture<'static, R>) -> Either<Ready<R>, LocalBoxFuture<'static, R>> {
    match future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Either::Left(std::future::ready(output)),
        Poll::Pending => Either::Right(future),
    }
}

/// Polls `future` once immediately, and spawns a task if it is pending. Passes the output to `on_complete`.
fn run_eagerly<R: 'static>(future: LocalBoxFuture<'static, R>, on_complete: impl FnOnce(R) + 'static) {
    match poll_eagerly(future) {
        Either::Left(ready) => on_complete(ready.into_inner()),
        Either::Right(future) => crate::spawn(async move { on_complete(future.await) }),
    }
}

/// Waits for a response. Never completes if the other shard has stopped.
async fn receive<R>(receiver: oneshot::Receiver<R>) -> R {
    match receiver.await {
        Ok(output) => output,
        Err(_) => std::future::pending().await,
    }
}

fn increment(counter: &Cell<u64>) {
    counter.set(counter.get() + 1);
}

fn increment_by(counter: &Cell<usize>, by: usize) {
    counter.set(counter.get() + by);
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;
    use crate::{ShardWatchdog, join_all, spawn_executor};

    struct State {
        mesh: Mesh<State>,
        seen: RefCell<Vec<u32>>,
    }

    impl HasMesh for State {
        fn mesh(&self) -> &Mesh<Self> {
            &self.mesh
        }
    }

    /// Runs `test` on shard 0 of a mesh whose other shards only serve calls.
    fn on_mesh<F, Fut>(shards: usize, test: F)
    where
        F: FnOnce(Rc<State>) -> Fut + Send + 'static,
        Fut: Future<Output = ()> + 'static,
    {
        let progress_signals: Vec<Arc<ProgressSignal>> = (0..shards).map(|_| Arc::default()).collect();
        // glommio occasionally loses a wakeup on a loaded machine.
        let watchdog = ShardWatchdog::start(progress_signals.clone()).expect("a thread");
        let mut builders = mesh::<State>(&progress_signals).into_iter();
        let first = builders.next().expect("at least one shard");
        let start = |builder: MeshBuilder<State>| {
            let state = Rc::new(State { mesh: builder.build(), seen: RefCell::default() });
            state.mesh.attach(&state);
            crate::spawn(state.mesh.progress_signal().clone().run());
            crate::spawn(state.mesh.run());
            state
        };
        let (stop, stopped) = tokio::sync::watch::channel(false);
        let others: Vec<_> = builders
            .map(|builder| {
                let mut stopped = stopped.clone();
                let run = move || async move {
                    let _state = start(builder);
                    let _ = stopped.wait_for(|stopped| *stopped).await;
                };
                spawn_executor(Default::default(), run).expect("an executor")
            })
            .collect();
        let test_thread = spawn_executor(Default::default(), move || async move { test(start(first)).await });
        test_thread.expect("an executor").join().expect("the test passes");
        stop.send_replace(true);
        println!(
            "watchdog: {} wakes",
            progress_signals.iter().map(|progress_signal| progress_signal.watchdog_wakes()).sum::<u64>()
        );
        drop(watchdog);
        others.into_iter().for_each(|other| other.join().expect("a clean exit"));
    }

    #[test]
    fn calls_start_in_send_order_and_responses_reach_their_callers() {
        on_mesh(3, |state| async move {
            let calls: Vec<_> = (0..1000u32)
                .map(|n| {
                    let call = move |remote: &Rc<State>| {
                        remote.seen.borrow_mut().push(n);
                        let remote = remote.clone();
                        async move {
                            if n % 3 == 0 {
                                crate::yield_now().await;
                            }
                            (remote.mesh.id(), n)
                        }
                    };
                    state.mesh.call(ShardId(1), call)
                })
                .collect();
            let responses = join_all(calls).await;
            assert!(responses.into_iter().eq((0..1000).map(|n| (ShardId(1), n))));
            let seen = state.mesh.call(ShardId(1), |remote| std::future::ready(remote.seen.take())).await;
            assert!(seen.into_iter().eq(0..1000));
            assert_eq!(state.mesh.stats().in_flight, 0);
            assert_eq!(state.mesh.stats().calls, 1001);
        });
    }

    #[test]
    fn a_sleeping_peer_is_woken_by_each_call() {
        on_mesh(2, |state| async move {
            // Sequential calls let the peer park before the next one arrives.
            for n in 0..200 {
                assert_eq!(state.mesh.call(ShardId(1), move |_| std::future::ready(n)).await, n);
            }
        });
    }

    #[test]
    fn a_local_call_starts_before_it_is_awaited() {
        on_mesh(1, |state| async move {
            let call = state.mesh.call(ShardId(0), |local| {
                local.seen.borrow_mut().push(7);
                std::future::ready(8)
            });
            assert_eq!(*state.seen.borrow(), [7]);
            assert_eq!(call.await, 8);
            assert_eq!((state.mesh.stats().calls, state.mesh.stats().local_calls), (0, 1));
        });
    }

    #[test]
    fn call_all_returns_outputs_in_shard_order() {
        on_mesh(3, |state| async move {
            let ids = state.mesh.call_all(|remote| std::future::ready(remote.mesh.id())).await;
            assert_eq!(ids, [ShardId(0), ShardId(1), ShardId(2)]);
        });
    }

    #[test]
    fn too_many_calls_in_flight_congest_the_mesh_until_responses_arrive() {
        on_mesh(2, |state| async move {
            let calls: Vec<_> =
                (0..IN_FLIGHT_MAX).map(|_| state.mesh.call(ShardId(1), |_| crate::yield_now())).collect();
            let congested = |cx: &mut Context<'_>| state.mesh.is_congested(cx);
            assert!(poll_fn(|cx| Poll::Ready(congested(cx))).await);
            // Hangs unless the responses wake this task.
            poll_fn(|cx| if congested(cx) { Poll::Pending } else { Poll::Ready(()) }).await;
            join_all(calls).await;
        });
    }

    /// Not a test: `cargo test --release -p broker-runtime -- --ignored --nocapture round_trip`.
    #[test]
    #[ignore = "a measurement"]
    fn measure_the_round_trip_to_a_sleeping_and_to_a_busy_peer() {
        on_mesh(2, |state| async move {
            let mut times: Vec<u128> = Vec::new();
            for _ in 0..20_000 {
                let start = std::time::Instant::now();
                state.mesh.call(ShardId(1), |_| std::future::ready(())).await;
                times.push(start.elapsed().as_nanos());
            }
            times.sort_unstable();
            println!("one at a time: p50 {} µs, p99 {} µs", times[10_000] / 1000, times[19_800] / 1000);
            let start = std::time::Instant::now();
            for _ in 0..20_000 {
                join_all((0..64).map(|_| state.mesh.call(ShardId(1), |_| std::future::ready(())))).await;
            }
            println!("64 in flight: {:.0} round trips/s", 1_280_000.0 / start.elapsed().as_secs_f64());
        });
    }
}
