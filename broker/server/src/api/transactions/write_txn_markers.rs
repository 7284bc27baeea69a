//! WriteTxnMarkers (key 27): lets an operator end a hanging transaction (`kafka-transactions.sh abort`).
//! Transaction coordinators send their markers over internal links instead.
//!
//! Source: `KafkaApis.handleWriteTxnMarkersRequest`.

use broker_engine::transactions::write;
use coord::security::Operation;
use protocol::messages::WriteTxnMarkersRequest;

use crate::api::call::{Answer, Call};

/// Writes the markers into the partitions that this broker leads.
pub async fn handle(call: Call) -> Answer {
    let request: WriteTxnMarkersRequest<'_> = call.decode()?;
    // Operators have ALTER, and Kafka brokers have CLUSTER_ACTION.
    let allowed =
        call.check_cluster(Operation::Alter).or_else(|_| call.check_cluster(Operation::ClusterAction));
    if let Err(refused) = allowed {
        return call.respond(&write::refused(&request, refused));
    }
    call.respond(&write::write(&call.shard, &request).await)
}
