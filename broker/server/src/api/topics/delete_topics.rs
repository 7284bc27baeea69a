//! DeleteTopics (key 20): by name, from version 6 on also by id.
//!
//! Source: `ControllerApis.deleteTopics`.

use std::borrow::Cow;

use broker_engine::controller;
use coord::CoordError;
use coord::metadata::decide::{self, TopicSelector};
use coord::metadata::{MetadataImage, TopicImage};
use coord::names::ZNODES_TOPIC;
use coord::security::acl::CLUSTER_NAME;
use coord::security::{Operation, ResourceType};
use protocol::ErrorCode;
use protocol::messages::delete_topics::{DeletableTopicResult, DeleteTopicsRequest, DeleteTopicsResponse};
use uuid::Uuid;

use crate::api::call::{Call, HandlerResult};

/// The first version in which requests over the controller mutation quota are rejected (KIP-599).
const FIRST_VERSION_WITH_STRICT_QUOTA: i16 = 5;

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let mut request: DeleteTopicsRequest<'_> = call.decode()?;
    let denied = take_denied(&call, &mut request);
    let (mut selectors, mut responses) = selectors(&request);
    responses.extend(denied);
    if call.shard.config().delete_topic_enable {
        if let Some(quota) = call.mutation_quota(FIRST_VERSION_WITH_STRICT_QUOTA) {
            let (valid, partitions) = validate(&call.shard.image(), &selectors, &mut responses);
            let admission = call.charge_mutations(quota, partitions).await;
            selectors = valid;
            let error = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
            let image = call.shard.image();
            for selector in selectors.drain(admission.admitted..) {
                let mut rejected = error_result(&selector, error, error.message().to_owned());
                if let Some(topic) = find(&image, &selector) {
                    (rejected.name, rejected.topic_id) = (Some(topic.name.to_string().into()), topic.id);
                }
                responses.push(rejected);
            }
        }
        match controller::delete_topics(&call.shard, selectors.clone()).await {
            Ok(reply) => responses.extend(reply.into_iter().map(|(selector, outcome)| match outcome {
                Ok(deleted) => DeletableTopicResult {
                    name: Some(Cow::Owned(deleted.name.to_string())),
                    topic_id: deleted.id,
                    ..Default::default()
                },
                Err(error) => error_result(&selector, error.code(), error.to_string()),
            })),
            Err(error) => {
                responses.extend(selectors.iter().map(|s| error_result(s, error.code(), error.to_string())));
            }
        }
    } else {
        let error = CoordError::TopicDeletionDisabled;
        // Clients before version 3 do not know TOPIC_DELETION_DISABLED.
        let code = if call.version < 3 { ErrorCode::INVALID_REQUEST } else { error.code() };
        responses.extend(selectors.iter().map(|selector| error_result(selector, code, error.to_string())));
    }
    call.respond(&DeleteTopicsResponse { responses, ..Default::default() })
}

/// The selectors whose deletion would succeed, and the number of partitions of each. The errors of the others
/// go to `responses`.
fn validate(
    image: &MetadataImage,
    selectors: &[TopicSelector],
    responses: &mut Vec<DeletableTopicResult<'static>>,
) -> (Vec<TopicSelector>, Vec<usize>) {
    let (mut valid, mut partitions) = (Vec::new(), Vec::new());
    for (selector, outcome) in decide::delete_topics(image, selectors).reply {
        match outcome {
            Ok(deleted) => {
                partitions.push(image.topic_by_id(deleted.id).map_or(0, |topic| topic.partitions.len()));
                valid.push(selector);
            }
            Err(error) => responses.push(error_result(&selector, error.code(), error.to_string())),
        }
    }
    (valid, partitions)
}

/// Removes the topics that the client may not delete, and returns their errors.
pub(crate) fn take_denied(
    call: &Call,
    request: &mut DeleteTopicsRequest<'_>,
) -> Vec<DeletableTopicResult<'static>> {
    let image = call.shard.image();
    let mut denied = Vec::new();
    let mut is_allowed = |selector: TopicSelector| {
        authorize(call, &image, &selector).map_err(|result| denied.push(result)).is_ok()
    };
    request.topic_names.retain(|name| is_allowed(TopicSelector::Name(name.to_string())));
    request.topics.retain(|topic| match (&topic.name, topic.topic_id.is_nil()) {
        (Some(name), true) => is_allowed(TopicSelector::Name(name.to_string())),
        (None, false) => is_allowed(TopicSelector::Id(topic.topic_id)),
        // The entry is invalid, and `selectors` rejects it.
        _ => true,
    });
    denied
}

/// Adds the errors of denied topics to the controller's response.
pub(crate) fn amend_response(
    _: &Call,
    response: &mut DeleteTopicsResponse<'_>,
    denied: Vec<DeletableTopicResult<'static>>,
) {
    for result in denied {
        response.responses.push(result);
    }
}

/// Authorizes a deletion, and protects the topics of the tiering catalog, the schemas and the znodes. The
/// error for a topic id includes the name only if the client may describe the topic.
fn authorize(
    call: &Call,
    image: &MetadataImage,
    selector: &TopicSelector,
) -> Result<(), DeletableTopicResult<'static>> {
    let name = match selector {
        TopicSelector::Name(name) => name.as_str(),
        TopicSelector::Id(id) => match image.topic_by_id(*id) {
            Some(topic) => &topic.name,
            None if call.with_authorizer(|authorizer| {
                authorizer.allows_unaudited(Operation::Delete, ResourceType::Cluster, CLUSTER_NAME)
            }) =>
            {
                return Ok(());
            }
            // The controller may already know the topic, and without its name the ACLs cannot be checked.
            None => {
                let error = CoordError::UnknownTopicId;
                return Err(error_result(selector, error.code(), error.to_string()));
            }
        },
    };
    if name == coord::names::REMOTE_LOGS_TOPIC {
        let text = format!("{name} cannot be deleted: all tiered records would be lost.");
        return Err(error_result(selector, ErrorCode::TOPIC_AUTHORIZATION_FAILED, text));
    }
    if name == coord::names::SCHEMAS_TOPIC {
        let text = format!("{name} cannot be deleted: the schema ids in records would lose their meaning.");
        return Err(error_result(selector, ErrorCode::TOPIC_AUTHORIZATION_FAILED, text));
    }
    if image.topic(name).is_some_and(|topic| topic.is_audit_log()) {
        let text = format!("{name} cannot be deleted: it holds the audit log.");
        return Err(error_result(selector, ErrorCode::TOPIC_AUTHORIZATION_FAILED, text));
    }
    // Deleting this topic would remove every znode, regardless of the znodes' own ACLs.
    if name == ZNODES_TOPIC && !is_super_user(call) {
        let text = format!("{name} holds the ZooKeeper tree: only a principal in super.users may delete it.");
        return Err(error_result(selector, ErrorCode::TOPIC_AUTHORIZATION_FAILED, text));
    }
    call.authorize(Operation::Delete, ResourceType::Topic, name).map_err(|error| {
        if image.topic(name).is_none() && call.is_authorized(Operation::Describe, ResourceType::Topic, name) {
            let unknown = CoordError::UnknownTopicOrPartition;
            return error_result(selector, unknown.code(), unknown.to_string());
        }
        let mut rejected = error_result(selector, error, "Authorization failed.".to_owned());
        if rejected.name.is_none() && call.is_authorized(Operation::Describe, ResourceType::Topic, name) {
            rejected.name = Some(Cow::Owned(name.to_owned()));
        }
        rejected
    })
}

fn find<'i>(image: &'i MetadataImage, selector: &TopicSelector) -> Option<&'i TopicImage> {
    let topic = match selector {
        TopicSelector::Name(name) => image.topic(name),
        TopicSelector::Id(id) => image.topic_by_id(*id),
    };
    topic.map(|topic| &**topic)
}

fn is_super_user(call: &Call) -> bool {
    call.with_authorizer(|authorizer| {
        authorizer.config.is_some_and(|config| config.is_super_user(&call.session.principal))
    })
}

/// Returns the topics to delete, and the errors for entries that have both a name and an id, or neither.
fn selectors(request: &DeleteTopicsRequest<'_>) -> (Vec<TopicSelector>, Vec<DeletableTopicResult<'static>>) {
    let mut selectors: Vec<_> =
        request.topic_names.iter().map(|name| TopicSelector::Name(name.to_string())).collect();
    let mut rejected = Vec::new();
    for topic in &request.topics {
        let message = match (&topic.name, topic.topic_id) {
            (Some(name), id) if id.is_nil() => {
                selectors.push(TopicSelector::Name(name.to_string()));
                continue;
            }
            (None, id) if !id.is_nil() => {
                selectors.push(TopicSelector::Id(id));
                continue;
            }
            (None, _) => "Neither topic name nor id were specified.",
            (Some(_), _) => "You may not specify both topic name and topic id.",
        };
        rejected.push(DeletableTopicResult {
            name: topic.name.as_ref().map(|name| Cow::Owned(name.to_string())),
            topic_id: topic.topic_id,
            error_code: ErrorCode::INVALID_REQUEST.code(),
            error_message: Some(Cow::Borrowed(message)),
            ..Default::default()
        });
    }
    (selectors, rejected)
}

fn error_result(
    selector: &TopicSelector,
    error: ErrorCode,
    message: String,
) -> DeletableTopicResult<'static> {
    let (name, topic_id) = match selector {
        TopicSelector::Name(name) => (Some(Cow::Owned(name.clone())), Uuid::nil()),
        TopicSelector::Id(id) => (None, *id),
    };
    DeletableTopicResult {
        name,
        topic_id,
        error_code: error.code(),
        error_message: Some(Cow::Owned(message)),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use protocol::messages::delete_topics::DeleteTopicState;

    #[test]
    fn only_entries_with_both_name_and_id_or_neither_are_rejected() {
        let id = Uuid::from_u128(7);
        let topic = |name: Option<&'static str>, topic_id| DeleteTopicState {
            name: name.map(Cow::Borrowed),
            topic_id,
            ..Default::default()
        };
        let request = DeleteTopicsRequest {
            topics: vec![
                topic(Some("both"), id),
                topic(Some("name"), Uuid::nil()),
                topic(None, Uuid::nil()),
                topic(None, id),
            ],
            ..Default::default()
        };
        let (selectors, rejected) = selectors(&request);
        assert_eq!(selectors, [TopicSelector::Name("name".into()), TopicSelector::Id(id)]);
        let rejected: Vec<_> =
            rejected.iter().map(|row| (row.name.as_deref(), row.topic_id, row.error_code)).collect();
        let code = ErrorCode::INVALID_REQUEST.code();
        assert_eq!(rejected, [(Some("both"), id, code), (None, Uuid::nil(), code)]);
    }
}
