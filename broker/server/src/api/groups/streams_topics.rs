//! Creates the internal topics of a streams group with a CreateTopics request on behalf of the client, so
//! that the client's ACLs and quotas apply.

use std::error::Error;
use std::rc::Rc;

use broker_engine::coordinators::groups::end_topic_creation;
use broker_engine::coordinators::location::locate_coordinator;
use broker_engine::links::rpc::{client_request_frame, decode_response_frame};
use coord::group::GroupCoordinator;
use protocol::ErrorCode;
use protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest, CreateTopicsResponse};

use crate::api::call::Call;
use crate::api::connectionless;
use crate::security::Session;
use crate::shard::Shard;

const LOGGER: &str = "broker::coordinators::groups";
const CREATE_TOPICS_VERSION: i16 = 7;

/// Creates the topics in a task that outlives the heartbeat, and reports the result to the group's
/// coordinator.
pub(super) fn spawn_creation(call: &Call, group_id: &str, topics: Vec<CreatableTopic<'static>>) {
    let (shard, session) = (Rc::clone(&call.shard), Session::clone(&call.session));
    let (client_id, group_id) = (call.client_id().into_owned(), group_id.to_owned());
    broker_runtime::spawn(async move {
        let error = create(&shard, session, &client_id, topics).await.err().map(|error| error.to_string());
        if let Some(error) = &error {
            broker_log::warn!(
                group = group_id,
                error,
                "cannot create the internal topics of a streams group"
            );
        }
        let Ok(location) = locate_coordinator::<_, GroupCoordinator>(&*shard, &group_id) else { return };
        let report = move |shard: &Rc<Shard>| {
            end_topic_creation(shard, location.partition, group_id, error);
            std::future::ready(())
        };
        shard.mesh.call(location.owner, report).await;
    });
}

async fn create(
    shard: &Rc<Shard>,
    session: Session,
    client_id: &str,
    topics: Vec<CreatableTopic<'static>>,
) -> Result<(), Box<dyn Error>> {
    let request = CreateTopicsRequest { topics, ..Default::default() };
    let frame = client_request_frame(0, Some(client_id), &request, CREATE_TOPICS_VERSION)?;
    let response =
        connectionless::handle(shard, session, frame).await.map_err(|error| error.to_string())?.concat();
    let response = decode_response_frame::<CreateTopicsResponse<'_>>(&response, CREATE_TOPICS_VERSION)?;
    for topic in &response.topics {
        let code = ErrorCode(topic.error_code);
        if !matches!(code, ErrorCode::NONE | ErrorCode::TOPIC_ALREADY_EXISTS) {
            return Err(format!(
                "{}: {}",
                topic.name,
                topic.error_message.as_deref().unwrap_or(code.message())
            )
            .into());
        }
    }
    Ok(())
}
