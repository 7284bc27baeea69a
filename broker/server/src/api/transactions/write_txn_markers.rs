//! WriteTxnMarkers (key 27): lets an operator end a hanging transaction (`kafka-transactions.sh abort`).
//! Transaction coordinators send their markers over internal links instead.
//!
//! Source: `KafkaApis.handleWriteTxnMarkersRequest`.

use broker_engine::transactions::write;
use coord::security::Operation;
use protocol::messages::WriteTxnMarkersRequest;

use crate::api::call::{Call, HandlerResult};

/// Writes the markers into the partitions that this broker leads.
pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: WriteTxnMarkersRequest<'_> = call.decode()?;
    // Operators have ALTER, and Kafka brokers have CLUSTER_ACTION.
    let allowed = call
        .authorize_cluster(Operation::Alter)
        .or_else(|_| call.authorize_cluster(Operation::ClusterAction));
    if let Err(denied) = allowed {
        return call.respond(&write::error_response(&request, denied));
    }
    call.respond(&write::write_for_client(&call.shard, &request).await)
}
