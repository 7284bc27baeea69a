//! Requests about mirrors, for `brokerctl`, the console and other clusters. They do not exist in Kafka.

pub(crate) mod alter_mirror;
pub(crate) mod describe_mirrors;
pub(crate) mod take_cut;

use coord::security::Operation;
use protocol::ErrorCode;
use storage::data_dir::FormatVersion;

use super::call::Call;

/// An error code and its message.
type Rejection = (ErrorCode, String);

/// Checks that the client has all of these permissions on the cluster.
fn authorize(call: &Call, operations: &[Operation]) -> Result<(), Rejection> {
    operations.iter().try_for_each(|operation| {
        let denied = |code| (code, format!("{} needs {operation} on the cluster", call.key.name()));
        call.authorize_cluster(*operation).map_err(denied)
    })
}

/// Nodes of earlier releases know nothing of mirrors.
fn check_finalized(call: &Call) -> Result<(), Rejection> {
    match call.shard.image().format_version() < FormatVersion::V3 {
        true => Err((
            ErrorCode::UNSUPPORTED_VERSION,
            "mirroring needs a finalized upgrade: upgrade all nodes, then run 'brokerctl cluster finalize'"
                .to_owned(),
        )),
        false => Ok(()),
    }
}
