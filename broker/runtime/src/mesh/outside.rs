//! Calls from threads that are no shards: HTTP for operators has one of its own.

use std::rc::Rc;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::{HasMesh, Inbox, MeshSeed, begin, boxed, receive, to_each};
use crate::placement::ShardId;

/// An end of the mesh that belongs to no shard: it calls, and is never called.
pub struct Outside<S: 'static> {
    inboxes: Arc<[Inbox<S>]>,
}

impl<S> Clone for Outside<S> {
    fn clone(&self) -> Self {
        Outside { inboxes: Arc::clone(&self.inboxes) }
    }
}

impl<S> MeshSeed<S> {
    /// An end for other threads.
    pub fn outside(&self) -> Outside<S> {
        Outside { inboxes: Arc::clone(&self.inboxes) }
    }
}

/// Sends the output, and then tells the guard that the work is done. A closure in `call` would be compiled once per call site.
fn send_to<R, W>(caller: oneshot::Sender<R>, working: W) -> impl FnOnce(R) {
    move |output| {
        // The caller may have dropped the call.
        let _ = caller.send(output);
        drop(working);
    }
}

impl<S: HasMesh> Outside<S> {
    /// All shards.
    pub fn shards(&self) -> impl ExactSizeIterator<Item = ShardId> + use<S> {
        (0..self.inboxes.len()).map(ShardId)
    }

    /// Runs `f` on `target` and answers with its future's output, as [`super::Mesh::call`] does. A shard that starts gets to it when it takes calls. The
    /// answer never comes if the target has stopped, so put a limit on the time.
    pub fn call<F, Fut, R>(&self, target: ShardId, f: F) -> impl Future<Output = R> + Send + use<S, F, Fut, R>
    where
        F: FnOnce(&Rc<S>) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
        R: Send + 'static,
    {
        let (answer, answered) = oneshot::channel();
        let queue = self.inboxes.len();
        self.inboxes[target.0].push_to(
            queue,
            Box::new(move |state: &Rc<S>| {
                // For the guard: work on this shard until the answer is on its way.
                let working = state.mesh().pulse().begin();
                begin(boxed(f, state), send_to(answer, working));
            }),
        );
        receive(answered)
    }

    /// Runs `f` on every shard, and answers with all outputs in the order of shards.
    pub async fn call_all<F, Fut, R>(&self, f: F) -> Vec<R>
    where
        F: FnOnce(&Rc<S>) -> Fut + Clone + Send + 'static,
        Fut: Future<Output = R> + 'static,
        R: Send + 'static,
    {
        to_each(self.shards(), f, |target, f| self.call(target, f)).await
    }
}
