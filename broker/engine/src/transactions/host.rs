//! The interface between transactions and their shard.

use std::rc::Rc;

use broker_runtime::placement::ShardId;
use broker_transport::cluster::LinkError;
use bytes::Bytes;
use coord::group::GroupCoordinator;
use coord::transaction::TransactionCoordinator;
use coord::types::BrokerId;
use protocol::ErrorCode;

use super::Transactions;
use crate::coordinators::host::CoordinatorHost;

/// A shard that hosts transaction coordinators and the logs that transactions write to. Those include the
/// logs of group coordinators, for transactional offsets.
pub trait TransactionHost:
    CoordinatorHost<TransactionCoordinator> + CoordinatorHost<GroupCoordinator>
{
    fn transactions(&self) -> &Transactions<Self>;

    /// Runs `f` on a shard of this broker and returns its future's output. The call is dispatched before this
    /// function returns.
    fn call<F, Fut, R>(self: &Rc<Self>, shard: ShardId, f: F) -> impl Future<Output = R> + 'static
    where
        F: FnOnce(&Rc<Self>) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
        R: Send + 'static;

    /// Allocates an unused producer id.
    fn next_producer_id(self: &Rc<Self>) -> impl Future<Output = Result<i64, ErrorCode>>;

    /// Sends a request to another node, where the handler passed to `peers::serve` processes it. After an
    /// error, the request may still have been executed.
    fn send_to_node(
        self: &Rc<Self>,
        node: BrokerId,
        request: Bytes,
    ) -> impl Future<Output = Result<Bytes, LinkError>>;
}
