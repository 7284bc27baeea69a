//! Rejoins the cluster after the data directory was replaced or restored from a backup. Runs on shard 0.
//!
//! A voter with such a directory must not bootstrap a new cluster, and its vote does not count, because it
//! has lost its earlier votes and entries. It removes its stale voter entry from the quorum, catches up as an
//! observer, and adds itself again.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use broker_config::identity::Identity;
use broker_runtime::join_all;
use broker_transport::cluster::{BACKOFF_MAX, HandshakeVerdict, LinkError};
use coord::metadata::DecideContext;
use coord::names::CLUSTER_METADATA_TOPIC;
use coord::recovery::RECOVERED_ID_VERSION;
use coord::types::BrokerId;
use futures::future::{Either, select};
use protocol::ErrorCode;
use protocol::messages::describe_quorum::{PartitionQuery, TopicQuery};
use protocol::messages::{AddRaftVoterRequest, DescribeQuorumRequest, RemoveRaftVoterRequest};
use uuid::Uuid;

use super::ControllerError;
use super::control::call_controller;
use super::host::{ControllerHost, fail};

const LOGGER: &str = "broker::controller::rejoin";

const DESCRIBE_QUORUM_VERSION: i16 = 2;
const VOTER_CHANGE_VERSION: i16 = 0;
/// The timeout of one request, or of the handshake with one voter.
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// The cluster id of any other running voter that already has one.
pub(super) async fn existing_cluster<H: ControllerHost>(shard: &Rc<H>, voters: &[BrokerId]) -> Option<Uuid> {
    let query = async |voter: BrokerId| loop {
        match shard.fetch_peer_info(voter).await {
            // The voter is still starting.
            Err(error) if error.is_not_served() => shard.sleep(RETRY_BACKOFF).await,
            result => return result.ok().map(|peer_info| peer_info.cluster_id),
        }
    };
    let others = voters.iter().filter(|voter| **voter != shard.broker_id());
    let cluster_ids = join_all(others.map(|voter| shard.timeout(TIMEOUT, query(*voter)))).await;
    cluster_ids.into_iter().flatten().flatten().find(|cluster_id| !cluster_id.is_nil())
}

/// One of the other `voters` that is running and belongs to another cluster.
pub(super) async fn foreign_voter<H: ControllerHost>(shard: &Rc<H>, voters: &[BrokerId]) -> Option<BrokerId> {
    let others = voters.iter().filter(|voter| **voter != shard.broker_id());
    let checks =
        others.map(async |voter| match shard.timeout(TIMEOUT, shard.fetch_peer_info(*voter)).await? {
            Err(
                LinkError::RejectedByPeer(HandshakeVerdict::WrongCluster)
                | LinkError::RejectedLocally(HandshakeVerdict::WrongCluster),
            ) => Some(*voter),
            _ => None,
        });
    join_all(checks).await.into_iter().flatten().next()
}

/// Gives the data directory a new id, because it has been rolled back since its registration, and the cluster
/// must not rely on its contents.
pub(super) fn reset_directory_identity(shard: &impl ControllerHost) {
    broker_log::warn!(
        "the data directory is older than the cluster remembers it; rejoining the cluster as a new replica"
    );
    update_identity(shard, |identity| Identity {
        registration_token: 0,
        pending_registration_token: 0,
        ..identity
    });
    generate_directory_id(shard);
}

/// Handles the loss of the metadata log, which also held this node's votes. Gives the directory a new id, but
/// only once the other nodes have an active controller: until then an operator may have to restore the file.
pub(super) async fn handle_lost_log<H: ControllerHost>(shard: &Rc<H>, reason: &str) {
    broker_log::error!(
        why = reason,
        "the metadata log is lost; waiting for an active controller to fetch it from"
    );
    while !shard.is_closing() {
        if describe_own_voter(shard).await.is_ok() {
            return generate_directory_id(&**shard);
        }
        shard.sleep(RETRY_BACKOFF).await;
    }
    // The node is stopping.
    std::future::pending().await
}

/// Waits until the leader is known to have all entries that this node has committed, or until a timeout if
/// the leader does not contact this node. Registering with a quorum that has lost entries would wrongly mark
/// this intact directory as restored from a backup. Fails if there is no active controller.
pub(super) async fn verify_log<H: ControllerHost>(shard: &Rc<H>) -> Result<(), ControllerError> {
    let quorum = shard.metadata().quorum().ok_or(ControllerError::NotActive)?;
    // The leader sends nothing to a node that is no longer a member.
    let not_contacted = async {
        describe_own_voter(shard).await?;
        shard.sleep(BACKOFF_MAX + 2 * shard.controller_config().election_timeout).await;
        Ok(())
    };
    let outcome = match select(pin!(quorum.wait_until_verified()), pin!(not_contacted)).await {
        Either::Left(_) => Ok(()),
        Either::Right((outcome, _)) => outcome,
    };
    halt_if_diverged(&**shard).await;
    outcome
}

/// Blocks forever if this node has diverged. The divergence is already reported, and the node's state is
/// preserved until an operator stops it.
pub(super) async fn halt_if_diverged(shard: &impl ControllerHost) {
    if shard.metadata().quorum().is_some_and(|quorum| quorum.has_diverged()) {
        std::future::pending().await
    }
}

fn generate_directory_id(shard: &impl ControllerHost) {
    let directory_id = DecideContext { random: &mut || shard.random_bits() }.new_id();
    update_identity(shard, |identity| Identity { directory_id, ..identity });
    shard.metadata().directory_id.set(directory_id);
}

/// Returns the incarnation id for a new registration. A random 32-bit token identifies each registration. The
/// id is a version 8 UUID that starts with the token of the directory's last confirmed registration and ends
/// with that of the pending one. The pending token is durable, and is reused until a registration is
/// confirmed.
pub(super) fn next_incarnation(shard: &impl ControllerHost) -> Uuid {
    let mut tokens = (0, 0);
    update_identity(shard, |identity| {
        let pending_registration_token = match identity.pending_registration_token {
            0 => (shard.random_bits() as u32).max(1),
            pending => pending,
        };
        tokens = (identity.registration_token, pending_registration_token);
        Identity { pending_registration_token, ..identity }
    });
    incarnation(tokens, shard.random_bits())
}

fn incarnation((confirmed, pending): (u32, u32), random: u64) -> Uuid {
    let bits = u128::from(confirmed) << 96 | u128::from(random) << 32 | u128::from(pending);
    uuid::Builder::from_custom_bytes(bits.to_be_bytes()).into_uuid()
}

/// Records that the controller has committed the registration. Must precede the first heartbeat.
pub(super) fn confirm_incarnation(shard: &impl ControllerHost, incarnation: Uuid, broker_epoch: i64) {
    let (registration_token, broker_epoch) = (incarnation.as_u128() as u32, broker_epoch.unsigned_abs());
    update_identity(shard, |identity| Identity {
        registration_token,
        broker_epoch,
        pending_registration_token: 0,
        ..identity
    });
}

/// The broker epoch of the directory's last confirmed registration, or 0.
pub(super) fn previous_broker_epoch(shard: &impl ControllerHost) -> i64 {
    let identity = shard.read_identity().ok().flatten();
    identity.and_then(|identity| identity.broker_epoch.try_into().ok()).unwrap_or(0)
}

/// Whether the `new` incarnation follows or retries the `known` registration, in which case the directory has
/// not been rolled back. Returns `None` if the ids are inconclusive: older releases use random ids, and an id
/// from a quorum recovery may be outdated, unless the directory's broker epoch is lower than that of the
/// known registration (`has_earlier_epoch`).
pub(super) fn is_continuation(known: Uuid, new: Uuid, has_earlier_epoch: bool) -> Option<bool> {
    let has_tokens = |id: Uuid| id.get_version() == Some(uuid::Version::Custom);
    let matches =
        [new.as_u128() >> 96, new.as_u128()].iter().any(|token| *token as u32 == known.as_u128() as u32);
    let is_conclusive =
        has_tokens(known) || known.get_version() == Some(RECOVERED_ID_VERSION) && has_earlier_epoch;
    (has_tokens(new) && (matches || is_conclusive)).then_some(matches)
}

/// Records that the partition logs may lack data that this broker has acknowledged. The flag stays set until
/// all shards have acted on it.
pub(super) fn mark_logs_stale(shard: &impl ControllerHost) {
    update_identity(shard, |identity| Identity { has_stale_logs: true, ..identity });
}

/// Clears the startup flags in `meta.properties`, after all shards have acted on them.
pub(super) fn clear_startup_flags(shard: &impl ControllerHost) {
    if shard.read_identity().is_ok_and(|stored| {
        stored.is_some_and(|stored| stored.has_stale_logs || stored.strays_dir_number > 0)
    }) {
        update_identity(shard, |identity| Identity {
            has_stale_logs: false,
            strays_dir_number: 0,
            ..identity
        });
    }
}

/// Removes the voter that has this node's id but another directory id, unless that voter is running.
pub(super) async fn remove_stale_voter<H: ControllerHost>(shard: &Rc<H>) {
    // If this node still has its metadata log it can win an election, but a leader cannot be removed.
    if let Some(quorum) =
        shard.metadata().quorum().filter(|quorum| quorum.leadership().leader == shard.broker_id())
    {
        quorum.transfer_leadership();
        return shard.sleep(RETRY_BACKOFF).await;
    }
    match try_remove_voter(shard).await {
        Ok(()) => broker_log::info!("removed this node's former data directory from the metadata quorum"),
        Err(reason) => {
            broker_log::warn!(
                why = reason.to_string(),
                "this node is a voter in the metadata quorum with another data directory, and cannot replace it yet"
            );
            shard.sleep(shard.controller_config().election_timeout).await;
        }
    }
}

/// The directory of the voter with this node's id, and whether that voter is responding.
async fn describe_own_voter<H: ControllerHost>(
    shard: &Rc<H>,
) -> Result<Option<(Uuid, bool)>, ControllerError> {
    let me = shard.broker_id().0;
    let topic = TopicQuery {
        topic_name: CLUSTER_METADATA_TOPIC.into(),
        partitions: vec![PartitionQuery::default()],
        ..Default::default()
    };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    let described = call_controller(shard, &request, DESCRIBE_QUORUM_VERSION, TIMEOUT, |response| {
        let mut voters =
            response.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|row| &row.current_voters);
        voters
            .find(|voter| voter.replica_id == me)
            .map(|voter| (voter.replica_directory_id, voter.last_fetch_timestamp >= 0))
    });
    Ok(described.await?.0)
}

/// Why the stale voter with this node's id cannot be removed yet.
#[derive(Debug, thiserror::Error)]
enum RemoveVoterError {
    #[error("the active controller does not list it")]
    NotListed,
    #[error("another node with this node_id is running")]
    StillRunning,
    #[error("{}", .message.clone().unwrap_or_else(|| code.to_string()))]
    Rejected { code: ErrorCode, message: Option<String> },
    #[error(transparent)]
    Controller(#[from] ControllerError),
}

async fn try_remove_voter<H: ControllerHost>(shard: &Rc<H>) -> Result<(), RemoveVoterError> {
    let me = shard.broker_id().0;
    let voter_directory_id = match describe_own_voter(shard).await? {
        None => return Err(RemoveVoterError::NotListed),
        Some((_, true)) => return Err(RemoveVoterError::StillRunning),
        Some((directory, false)) => directory,
    };
    set_rejoining(&**shard, true);
    let request =
        RemoveRaftVoterRequest { cluster_id: None, voter_id: me, voter_directory_id, ..Default::default() };
    let removed =
        call_controller(shard, &request, VOTER_CHANGE_VERSION, TIMEOUT, |response| {
            match ErrorCode(response.error_code) {
                ErrorCode::NONE => Ok(()),
                code => Err(RemoveVoterError::Rejected {
                    code,
                    message: response.error_message.map(String::from),
                }),
            }
        });
    removed.await?.0
}

/// Promotes this node from observer to voter, if it has removed its stale voter entry or is configured to
/// join.
pub(super) async fn become_voter<H: ControllerHost>(shard: Rc<H>) {
    let is_rejoining =
        shard.read_identity().is_ok_and(|identity| identity.is_some_and(|identity| identity.is_rejoining));
    if !is_rejoining && !shard.controller_config().auto_joins {
        return;
    }
    let request = AddRaftVoterRequest {
        cluster_id: None,
        timeout_ms: TIMEOUT.as_millis() as i32,
        voter_id: shard.broker_id().0,
        voter_directory_id: shard.metadata().directory_id.get(),
        ..Default::default()
    };
    while !shard.is_closing() {
        match call_controller(&shard, &request, VOTER_CHANGE_VERSION, TIMEOUT, |response| {
            ErrorCode(response.error_code)
        })
        .await
        {
            Ok((ErrorCode::NONE | ErrorCode::DUPLICATE_VOTER, _)) if !is_rejoining => {
                broker_log::info!("this node is a voter in the metadata quorum");
                return;
            }
            Ok((ErrorCode::NONE | ErrorCode::DUPLICATE_VOTER, _)) => {
                broker_log::info!("this node is a voter in the metadata quorum again");
                return set_rejoining(&*shard, false);
            }
            outcome => broker_log::debug!(?outcome, "cannot rejoin the metadata quorum as a voter yet"),
        }
        shard.sleep(RETRY_BACKOFF).await;
    }
}

/// Persists the flag, so that a restart between removal and promotion does not leave the quorum one voter
/// short.
fn set_rejoining(shard: &impl ControllerHost, is_rejoining: bool) {
    update_identity(shard, |identity| Identity { is_rejoining, ..identity });
}

fn update_identity(shard: &impl ControllerHost, update: impl FnOnce(Identity) -> Identity) {
    let written = shard.read_identity().and_then(|identity| match identity {
        Some(identity) => shard.write_identity(&update(identity)),
        None => Err(std::io::ErrorKind::NotFound.into()),
    });
    if let Err(error) = written {
        fail(shard, &ControllerError::Failed(format!("cannot update meta.properties: {error}")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registration_that_neither_follows_nor_retries_the_known_one_indicates_a_restored_directory() {
        let known = incarnation((1, 2), 7);
        assert_eq!(is_continuation(known, incarnation((2, 3), 8), false), Some(true));
        assert_eq!(is_continuation(known, incarnation((1, 2), 8), true), Some(true));
        assert_eq!(is_continuation(known, incarnation((1, 3), 8), true), Some(false));
        assert_eq!(is_continuation(uuid::Builder::from_random_bytes([9; 16]).into_uuid(), known, true), None);
        let recovered =
            uuid::Builder::from_bytes(known.into_bytes()).with_version(RECOVERED_ID_VERSION).into_uuid();
        assert_eq!(is_continuation(recovered, incarnation((1, 3), 8), true), Some(false));
        assert_eq!(is_continuation(recovered, incarnation((3, 4), 8), false), None);
    }
}
