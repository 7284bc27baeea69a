//! The HTTP status and JSON body for each client error.

use coord::security::{Operation, ResourceType};
use kafka_client::{ClientError, OFFSETS_TOPIC};
use protocol::ErrorCode;
use serde_json::json;

use crate::access::Caller;
use crate::http::Response;
use crate::limits::LimitError;

/// The response for a Kafka error code. Without a `message`, it uses the code's default message.
fn error_response(code: ErrorCode, message: Option<&str>) -> Response {
    let status = match code {
        ErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | ErrorCode::UNKNOWN_TOPIC_ID
        | ErrorCode::GROUP_ID_NOT_FOUND
        | ErrorCode::RESOURCE_NOT_FOUND
        | ErrorCode::TRANSACTIONAL_ID_NOT_FOUND => 404,
        code if code.name().ends_with("AUTHORIZATION_FAILED") => 403,
        ErrorCode::THROTTLING_QUOTA_EXCEEDED => 429,
        ErrorCode::RECORD_LIST_TOO_LARGE => 413,
        code if code.is_retriable() => 503,
        _ => 409,
    };
    let message = message.filter(|message| !message.is_empty()).unwrap_or(code.message());
    Response { status, ..Response::json(&json!({ "error": message, "code": code.name() })) }
}

/// The error for a Kafka response that does not fit into the memory budget.
pub(super) fn no_memory(shortage: LimitError) -> ClientError {
    let code = match shortage {
        LimitError::Exhausted(_) => ErrorCode::THROTTLING_QUOTA_EXCEEDED,
        LimitError::TooLarge { .. } => ErrorCode::RECORD_LIST_TOO_LARGE,
    };
    let message = Some(format!("cannot read the broker's response: {shortage}"));
    ClientError::Rejected { action: "reading a response".to_owned(), code, message }
}

/// Authorizes an operation early. A denial has the error code that the Kafka request would return.
pub fn require(
    caller: &Caller,
    operation: Operation,
    resource_type: ResourceType,
    name: &str,
) -> Result<(), Response> {
    let code = match (operation, resource_type) {
        (Operation::Create, _) | (_, ResourceType::Topic) => ErrorCode::TOPIC_AUTHORIZATION_FAILED,
        (_, ResourceType::Group) => ErrorCode::GROUP_AUTHORIZATION_FAILED,
        _ => ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    };
    caller
        .require(operation, resource_type, name)
        .map_err(|denial| error_response(code, Some(&denial.message())))
}

/// Adds the name of `topic` to an unknown-topic error, because Kafka's message omits it.
pub fn topic_error(topic: &str, error: ClientError) -> ClientError {
    match error.code() {
        Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
            ClientError::NoSuchTopic { name: topic.to_owned(), nearest: None }
        }
        _ => error,
    }
}

impl From<ClientError> for Response {
    fn from(error: ClientError) -> Response {
        let text = error.to_string();
        match error {
            ClientError::Rejected { code, message, .. } => error_response(code, message.as_deref()),
            ClientError::NoSuchTopic { .. } => {
                error_response(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, Some(&text))
            }
            ClientError::NoSuchGroup { .. } => error_response(ErrorCode::GROUP_ID_NOT_FOUND, Some(&text)),
            // The client reports the cause of this error code in its place.
            ClientError::NoLeader { partition, .. } if partition.topic == OFFSETS_TOPIC => {
                error_response(ErrorCode::COORDINATOR_NOT_AVAILABLE, Some(&text))
            }
            ClientError::EmptyTransactionalId => Response::error(404, text),
            ClientError::GroupActive { .. } => {
                Response::error(409, format!("{text}; stop the consumers first"))
            }
            ClientError::Unencodable { .. } => Response::error(400, text),
            error if error.is_retriable() => Response::error(503, text),
            _ => Response::error(500, text),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use kafka_client::TopicPartition;
    use serde_json::Value;

    use super::*;

    fn status_and_body(error: ClientError) -> (u16, Value) {
        let response = Response::from(error);
        (response.status, serde_json::from_slice(&response.body).expect("JSON"))
    }

    #[test]
    fn a_kafka_error_keeps_its_code_and_the_message_of_the_broker() {
        for (code, status) in [
            (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, 404),
            (ErrorCode::TOPIC_ALREADY_EXISTS, 409),
            (ErrorCode::NOT_COORDINATOR, 503),
        ] {
            let error = ClientError::Rejected {
                action: "testing".to_owned(),
                code,
                message: Some("Text.".to_owned()),
            };
            assert_eq!(status_and_body(error), (status, json!({ "error": "Text.", "code": code.name() })));
        }
    }

    #[test]
    fn other_errors_have_a_status_and_the_code_that_caused_them() {
        let address = || "node 2".to_owned();
        let offline =
            |topic| ClientError::NoLeader { partition: TopicPartition::new(topic, 0), reason: String::new() };
        for (error, status, code) in [
            (
                ClientError::NoSuchGroup { name: "g".to_owned(), nearest: None },
                404,
                Some("GROUP_ID_NOT_FOUND"),
            ),
            (ClientError::GroupActive { name: "g".to_owned(), members: 1, clients: Vec::new() }, 409, None),
            (offline(OFFSETS_TOPIC), 503, Some("COORDINATOR_NOT_AVAILABLE")),
            (offline("t"), 503, None),
            (ClientError::EmptyTransactionalId, 404, None),
            (
                ClientError::Connection { address: address(), source: io::Error::other("timed out") },
                503,
                None,
            ),
            (ClientError::Protocol { address: address(), reason: "truncated".to_owned() }, 500, None),
        ] {
            let (actual, body) = status_and_body(error);
            assert_eq!((actual, body["code"].as_str()), (status, code), "{body}");
        }
    }
}
