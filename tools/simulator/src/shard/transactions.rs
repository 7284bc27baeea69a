//! The shard as the host of the broker's transaction coordinators, and of logs that transactions write to.

use std::rc::Rc;

use broker_engine::coordinators::hosted::{Coordinators, Partition};
use broker_engine::coordinators::{CoordinatorHost, CoordinatorId, LoadReport};
use broker_engine::replication::Host;
use broker_engine::transactions::{TransactionHost, Transactions, markers};
use broker_runtime::placement::ShardId;
use broker_transport::cluster::LinkError;
use bytes::Bytes;
use coord::coordinator::{Now, OutputOf};
use coord::planted::Planted;
use coord::transaction::{
    Marker, TransactionConfig, TransactionCoordinator, TransactionRecord, TransactionState,
};
use coord::types::BrokerId;
use protocol::ErrorCode;

use super::host::Shard;
use crate::settings;

/// The transaction settings. A high `first_epoch` exhausts a producer's epochs quickly.
pub(super) fn transaction_config(first_epoch: i16, planted: Planted) -> TransactionConfig {
    TransactionConfig {
        transaction_max_timeout_ms: settings::TRANSACTION_MAX_TIMEOUT_MS,
        expiration_check_interval_ms: settings::EXPIRATION_CHECK_MS,
        first_epoch,
        planted,
        ..TransactionConfig::default()
    }
}

impl Shard {
    /// Handles a request from another broker, and responds on the same connection.
    pub(crate) fn on_rpc_request(
        self: &Rc<Self>,
        from: BrokerId,
        connection: u64,
        correlation_id: u64,
        frame: Bytes,
    ) {
        let shard = Rc::clone(self);
        self.spawn(Box::pin(async move {
            let response =
                broker_engine::mirror::steps::handle(Rc::clone(&shard), frame).await.concat().into();
            shard.rpc.respond(from, connection, correlation_id, response);
        }));
    }

    /// The state of an ongoing or prepared transaction of this shard's coordinators, if any.
    pub(crate) fn open_transaction(&self) -> Option<TransactionState> {
        let mut open = None;
        let is_open = |state: &TransactionState| {
            *state == TransactionState::Ongoing || state.prepared_outcome().is_some()
        };
        self.transactions.coordinators.visit_and_count(|coordinator| {
            open = open.or_else(|| coordinator.states().find(is_open));
        });
        open
    }
}

impl TransactionHost for Shard {
    fn transactions(&self) -> &Transactions<Shard> {
        &self.transactions
    }

    fn call<F, Fut, R>(self: &Rc<Self>, _: ShardId, f: F) -> impl Future<Output = R> + 'static
    where
        F: FnOnce(&Rc<Self>) -> Fut + Send + 'static,
        Fut: Future<Output = R> + 'static,
        R: Send + 'static,
    {
        // There is only one shard. `f` does its order-sensitive work before it returns.
        f(self)
    }

    async fn next_producer_id(self: &Rc<Self>) -> Result<i64, ErrorCode> {
        // Ids increase with time across all brokers, so that the oracle can identify the latest producer.
        let last = self.last_producer_id.get();
        let next = (self.timers.now_us() as i64 * settings::BROKERS_MAX + i64::from(self.broker_id.0))
            .max(last + settings::BROKERS_MAX);
        self.last_producer_id.set(next);
        Ok(next)
    }

    async fn send_to_node(self: &Rc<Self>, node: BrokerId, request: Bytes) -> Result<Bytes, LinkError> {
        self.rpc.call(node, request).await
    }
}

impl CoordinatorHost<TransactionCoordinator> for Shard {
    fn coordinators(&self) -> &Coordinators<Shard, TransactionCoordinator> {
        &self.transactions.coordinators
    }

    fn new_coordinator(&self) -> TransactionCoordinator {
        self.transactions.new_coordinator()
    }

    fn refresh_metadata(&self, _: &mut TransactionCoordinator, _: Now) -> OutputOf<TransactionCoordinator> {
        OutputOf::<TransactionCoordinator>::default()
    }

    fn count_appended(&self, _: &[TransactionRecord]) {}

    fn deliver(self: &Rc<Self>, sender: CoordinatorId, messages: Vec<Marker>) {
        markers::send(self, sender, messages);
    }

    fn on_loaded(&self, partitions: &[Rc<Partition<Shard, TransactionCoordinator>>], _: &LoadReport) {
        self.report_loaded(partitions, "transaction coordinators loaded");
    }

    fn now(&self) -> Now {
        self.now.get()
    }

    async fn yield_now(&self) {
        self.yield_briefly().await;
    }
}
