//! Requests about tiered storage, which `brokerctl` sends. No Kafka broker serves them.

pub(crate) mod clone_topic;
pub(crate) mod describe_tiered_logs;
pub(crate) mod list_restore_points;
pub(crate) mod restore_cluster;

use broker_engine::remote::backup::Refusal;
use protocol::ErrorCode;

fn denied(code: ErrorCode) -> Refusal {
    Refusal(code, code.message().to_owned())
}
