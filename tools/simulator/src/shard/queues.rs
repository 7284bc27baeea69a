//! The shard as the host of share partitions.

use std::rc::Rc;
use std::sync::Arc;

use broker_engine::node::share_sessions::ShareSessions;
use broker_engine::replication::Host;
use broker_engine::share::{DeadLetterError, HostedSharePartitions, ShareHost};
use broker_runtime::budget::Budget;
use coord::security::AuthorizerConfig;

use super::Shard;

const MEMORY_BYTES: u64 = 64 << 20;

pub(super) struct ShareState {
    partitions: HostedSharePartitions<<Shard as Host>::Disk>,
    sessions: ShareSessions,
    budget: Budget,
}

impl Default for ShareState {
    fn default() -> Self {
        ShareState {
            partitions: HostedSharePartitions::new(MEMORY_BYTES),
            sessions: ShareSessions::new(usize::MAX, usize::MAX),
            budget: Budget::new(MEMORY_BYTES),
        }
    }
}

impl Shard {
    /// The sessions of share consumers.
    pub(crate) fn share_sessions(&self) -> &ShareSessions {
        &self.share.sessions
    }

    /// The virtual time.
    pub(crate) fn virtual_us(&self) -> u64 {
        self.timers.now_us()
    }
}

impl ShareHost for Shard {
    fn share_partitions(&self) -> &HostedSharePartitions<Self::Disk> {
        &self.share.partitions
    }

    fn response_budget(&self) -> &Budget {
        &self.share.budget
    }

    async fn offload<R: Send + 'static>(&self, job: impl FnOnce() -> R + Send + 'static) -> R {
        self.yield_briefly().await;
        job()
    }

    fn authorizer_config(&self) -> Option<Arc<AuthorizerConfig>> {
        None
    }

    /// The admin client creates the topic.
    async fn prepare_dead_letter_topic(self: &Rc<Self>, _: &str) -> Result<(), DeadLetterError> {
        Ok(())
    }
}
