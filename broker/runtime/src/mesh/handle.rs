//! Mesh calls from threads other than shards, such as the HTTP threads.

use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::{HasMesh, Inbox, MeshBuilder, boxed, call_each, receive, run_eagerly};
use crate::placement::ShardId;

/// A handle for calling shards from other threads. It cannot receive calls.
pub struct MeshHandle<S: 'static> {
    inboxes: Arc<[Inbox<S>]>,
}

impl<S> Clone for MeshHandle<S> {
    fn clone(&self) -> Self {
        MeshHandle { inboxes: Arc::clone(&self.inboxes) }
    }
}

impl<S> MeshBuilder<S> {
    /// Returns a handle for threads other than shards.
    pub fn handle(&self) -> MeshHandle<S> {
        MeshHandle { inboxes: Arc::clone(&self.inboxes) }
    }
}

/// Returns a callback that sends the output, and then marks the work as finished for the shard watchdog. A
/// closure in `call` would be compiled once per call site.
fn send_to<R, W>(caller: oneshot::Sender<R>, work: W) -> impl FnOnce(R) {
    move |output| {
        // The caller may have dropped the call.
        let _ = caller.send(output);
        drop(work);
    }
}

impl<S: HasMesh> MeshHandle<S> {
    pub fn shards(&self) -> impl ExactSizeIterator<Item = ShardId> + use<S> {
        (0..self.inboxes.len()).map(ShardId)
    }

    /// Runs `f` on `target` and returns the output of its future, like [`super::Mesh::call`]. Calls to a
    /// shard that is still starting are queued. The result never completes if the target has stopped, so use
    /// a timeout.
    pub fn call<F, Fut, R>(&self, target: ShardId, f: F) -> impl Future<Output = R> + Send + use<S, F, Fut, R>
    where
        F: FnOnce(&Rc<S>) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
        R: Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let queue = self.inboxes.len();
        self.inboxes[target.0].push_to(
            queue,
            Box::new(move |state: &Rc<S>| {
                // The shard watchdog counts the call as work until the response is sent.
                let work = state.mesh().progress_signal().begin_work();
                run_eagerly(boxed(f, state), send_to(sender, work));
            }),
        );
        receive(receiver)
    }

    /// Runs `f` on every shard, and returns the outputs in shard order.
    pub async fn call_all<F, Fut, R>(&self, f: F) -> Vec<R>
    where
        F: FnOnce(&Rc<S>) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = R> + 'static,
        R: Send + 'static,
    {
        call_each(self.shards(), f, |target, f| self.call(target, f)).await
    }
}
