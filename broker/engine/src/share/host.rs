//! The interface between share partitions and their shard.

use std::rc::Rc;
use std::sync::Arc;

use broker_runtime::budget::Budget;
use coord::security::AuthorizerConfig;

use super::{DeadLetterError, HostedSharePartitions};
use crate::metadata::MetadataHost;
use crate::transactions::TransactionHost;

/// A shard that serves share groups. Uses the same routes to other shards and nodes as transactions.
pub trait ShareHost: TransactionHost + MetadataHost {
    /// Returns the shard's loaded share partitions.
    fn share_partitions(&self) -> &HostedSharePartitions<Self::Disk>;

    /// The memory for records that are being sent.
    fn response_budget(&self) -> &Budget;

    /// Runs a long computation off the shard.
    fn offload<R: Send + 'static>(&self, job: impl FnOnce() -> R + Send + 'static)
    -> impl Future<Output = R>;

    /// Returns the authorizer config, or `None` if ACLs are not enforced.
    fn authorizer_config(&self) -> Option<Arc<AuthorizerConfig>>;

    /// Checks a dead-letter topic's name against the broker's settings, and creates the topic if
    /// auto-creation is enabled.
    fn prepare_dead_letter_topic(
        self: &Rc<Self>,
        name: &str,
    ) -> impl Future<Output = Result<(), DeadLetterError>>;
}
