//! Creates the topics of `create_topics`.

use std::rc::Rc;
use std::time::Duration;

use broker_config::settings::lists::InitialTopic;
use broker_runtime as runtime;
use broker_server::api::internal_requests;
use broker_server::shard::Shard;
use protocol::ErrorCode;
use protocol::messages::create_topics::{CreatableTopic, CreatableTopicConfig};

const LOGGER: &str = "broker::process::initial_topics";

const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// Makes one attempt to create each topic. Topics that need more brokers or get a retriable error are retried
/// in the background.
pub(super) async fn create(shard: &Rc<Shard>) {
    for topic in shard.config().create_topics.0.iter().filter(|_| shard.config().process_roles.broker()) {
        let Err(reason) = try_create(shard, topic).await else { continue };
        broker_log::warn!(topic = topic.name, reason, "cannot create a topic of create_topics yet; retrying");
        let (shard, topic) = (Rc::clone(shard), topic.clone());
        runtime::spawn(async move {
            while !*shard.is_draining.borrow() && try_create(&shard, &topic).await.is_err() {
                runtime::sleep(RETRY_BACKOFF).await;
            }
        });
    }
}

/// Creates a topic unless it exists. Returns an error only if a retry may succeed.
async fn try_create(shard: &Rc<Shard>, topic: &InitialTopic) -> Result<(), String> {
    if shard.image().topic(&topic.name).is_some() {
        return Ok(());
    }
    let policy = topic.cleanup_policy.iter().map(|policy| CreatableTopicConfig {
        name: "cleanup.policy".into(),
        value: Some(policy.into()),
        ..Default::default()
    });
    let creatable = CreatableTopic {
        name: topic.name.as_str().into(),
        num_partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: policy.collect(),
        ..Default::default()
    };
    let (code, reason) =
        internal_requests::create_topic(shard, creatable).await.map_err(|error| error.to_string())?;
    match code {
        ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS => {}
        code if code == ErrorCode::INVALID_REPLICATION_FACTOR || code.is_retriable() => {
            return Err(reason.unwrap_or_default());
        }
        _ => broker_log::error!(topic = topic.name, reason, "cannot create a topic of create_topics"),
    }
    Ok(())
}
