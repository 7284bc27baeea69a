//! What a shard is to transactions.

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

/// A shard that hosts transaction coordinators, and has logs that their transactions write to. Offsets of transactions are in the logs of group coordinators.
pub trait TransactionHost:
    CoordinatorHost<TransactionCoordinator> + CoordinatorHost<GroupCoordinator>
{
    /// What it has of them.
    fn transactions(&self) -> &Transactions<Self>;

    /// Runs `f` on a shard of this broker and answers with its future's output. It is on its way when this returns.
    fn call<F, Fut, R>(self: &Rc<Self>, shard: ShardId, f: F) -> impl Future<Output = R> + 'static
    where
        F: FnOnce(&Rc<Self>) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
        R: Send + 'static;

    /// A producer id that nobody has.
    fn next_producer_id(self: &Rc<Self>) -> impl Future<Output = Result<i64, ErrorCode>>;

    /// Asks another node, where [`answer`](super::peers::answer) does it. Without an answer the node may have carried out the request all the same.
    fn ask_node(
        self: &Rc<Self>,
        node: BrokerId,
        request: Bytes,
    ) -> impl Future<Output = Result<Bytes, LinkError>>;
}
