//! Requests about tiered storage, for `brokerctl` and the console. They do not exist in Kafka.

pub(crate) mod clone_topic;
pub(crate) mod describe_tiered_logs;
pub(crate) mod list_quarantine;
pub(crate) mod list_restore_points;
pub(crate) mod reclaim_backup;
pub(crate) mod restore_cluster;
pub(crate) mod restore_topic;
pub(crate) mod verify_restore_point;

use std::borrow::Cow;

use broker_engine::remote::backup::{BackupError, Finding};
use protocol::ErrorCode;

fn denied(code: ErrorCode) -> BackupError {
    BackupError(code, code.message().to_owned())
}

/// Returns the topic, partition, start offset and end offset of a verification finding, or null and -1 if
/// they are unknown.
fn finding_range(finding: &Finding) -> (Option<Cow<'static, str>>, i32, i64, i64) {
    match &finding.records {
        Some((topic, partition, offsets)) => {
            (Some(topic.clone().into()), *partition, offsets.start.0, offsets.end.0)
        }
        None => (None, -1, -1, -1),
    }
}
