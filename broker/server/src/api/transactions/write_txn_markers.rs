//! WriteTxnMarkers (key 27): somebody with the right to do so ends a transaction in partitions, because its coordinator does not (`kafka-transactions.sh abort`).
//! Coordinators of this broker say the same over links of their own.
//!
//! Source: `KafkaApis.handleWriteTxnMarkersRequest`.

use broker_engine::transactions::write;
use coord::security::Operation;
use protocol::messages::WriteTxnMarkersRequest;

use crate::api::call::{Answer, Call};

/// Writes the markers into the partitions that this broker leads.
pub async fn handle(call: Call) -> Answer {
    let request: WriteTxnMarkersRequest<'_> = call.decode()?;
    // Brokers of Kafka have the one right, operators the other.
    let allowed =
        call.check_cluster(Operation::Alter).or_else(|_| call.check_cluster(Operation::ClusterAction));
    if let Err(refused) = allowed {
        return call.respond(&write::refused(&request, refused));
    }
    call.respond(&write::write(&call.shard, &request).await)
}
