//! Implements the host trait of share partitions.

use std::rc::Rc;
use std::sync::Arc;

use broker_engine::share::{DeadLetterError, HostedSharePartitions, ShareHost};
use broker_runtime::budget::Budget;
use coord::config::group::share::DEAD_LETTERS_ENABLED;
use coord::security::AuthorizerConfig;
use protocol::ErrorCode;
use protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};

use crate::shard::Shard;

impl ShareHost for Shard {
    fn share_partitions(&self) -> &HostedSharePartitions<Self::Disk> {
        &self.share_partitions
    }

    fn response_budget(&self) -> &Budget {
        &self.budget
    }

    fn offload<R: Send + 'static>(
        &self,
        job: impl FnOnce() -> R + Send + 'static,
    ) -> impl Future<Output = R> {
        self.background.run(job)
    }

    fn authorizer_config(&self) -> Option<Arc<AuthorizerConfig>> {
        self.live_config().authorizer.clone()
    }

    async fn prepare_dead_letter_topic(self: &Rc<Self>, name: &str) -> Result<(), DeadLetterError> {
        let live = self.live_config();
        DeadLetterError::check_prefix(name, live.config.errors_deadletterqueue_topic_name_prefix.as_deref())?;
        if !live.config.errors_deadletterqueue_auto_create_topics_enable || self.image().topic(name).is_some()
        {
            return Ok(());
        }
        let configs = vec![CreatableTopicConfig {
            name: DEAD_LETTERS_ENABLED.into(),
            value: Some("true".into()),
            ..Default::default()
        }];
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: -1,
            replication_factor: -1,
            configs,
            ..Default::default()
        };
        let response = self.control.create_topic(self, topic).await;
        match response.map_err(|error| DeadLetterError::CreationRequest(error.into()))? {
            (ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS, _) => Ok(()),
            (code, reason) => Err(DeadLetterError::CreationRejected { topic: name.to_owned(), code, reason }),
        }
    }
}
