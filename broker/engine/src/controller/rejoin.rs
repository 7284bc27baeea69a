//! A node whose data directory was replaced, or restored from a backup. A voter must not found a new cluster, and its vote does not count, because it has forgotten
//! what it promised. It removes its former self from the quorum, catches up as an observer, and adds itself again. Runs on shard 0.

use std::rc::Rc;
use std::time::Duration;

use broker_config::identity::Identity;
use broker_transport::cluster::LinkError;
use coord::metadata::DecideContext;
use coord::metadata::names::CLUSTER_METADATA_TOPIC;
use coord::types::BrokerId;
use futures::future::join_all;
use protocol::ErrorCode;
use protocol::messages::describe_quorum::{PartitionQuery, TopicQuery};
use protocol::messages::{AddRaftVoterRequest, DescribeQuorumRequest, RemoveRaftVoterRequest};
use uuid::Uuid;

use super::ControllerError;
use super::control::ask_own;
use super::host::{ControllerHost, fail};

const LOGGER: &str = "broker::controller::rejoin";

const DESCRIBE_QUORUM_VERSION: i16 = 2;
const VOTER_CHANGE_VERSION: i16 = 0;
/// How long one request, or the greeting of one voter, may take.
const TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The id of the cluster that one of the other `voters` belongs to, if any of them is running and does.
pub(super) async fn existing_cluster<H: ControllerHost>(shard: &Rc<H>, voters: &[BrokerId]) -> Option<Uuid> {
    let ask = async |voter: BrokerId| loop {
        match shard.greet(voter).await {
            // It is starting.
            Err(LinkError::Unwanted(_)) => shard.sleep(RETRY_PAUSE).await,
            greeted => return greeted.ok().map(|greeting| greeting.cluster_id),
        }
    };
    let others = voters.iter().filter(|voter| **voter != shard.broker_id());
    let answers = join_all(others.map(|voter| shard.timeout(TIMEOUT, ask(*voter)))).await;
    answers.into_iter().flatten().flatten().find(|cluster_id| !cluster_id.is_nil())
}

/// Gives the data directory a new id, because it is an earlier state of the one that the cluster knows: nobody may count on it.
pub(super) fn renew_directory(shard: &impl ControllerHost) {
    broker_log::warn!(
        "the data directory is older than the cluster remembers it; rejoining the cluster as a new replica"
    );
    let directory_id = DecideContext { random: &mut || shard.random_bits() }.new_id();
    update_identity(shard, |identity| Identity { directory_id, ..identity });
    shard.metadata().directory_id.set(directory_id);
}

/// The id for a new registration: a version 8 UUID whose last four bytes count the directory's registrations, durably.
pub(super) fn next_incarnation(shard: &impl ControllerHost) -> Uuid {
    let mut count = 0;
    update_identity(shard, |identity| {
        count = identity.registrations.saturating_add(1);
        Identity { registrations: count, ..identity }
    });
    let bits = Uuid::from_u64_pair(shard.random_bits(), shard.random_bits() << 32 | u64::from(count));
    uuid::Builder::from_custom_bytes(bits.into_bytes()).into_uuid()
}

/// Whether a broker registers from an earlier state of the directory that it was `known` with.
pub(super) fn is_restored(known: Uuid, new: Uuid) -> bool {
    // The ids of older releases are random.
    let count = |id: Uuid| (id.get_version() == Some(uuid::Version::Custom)).then_some(id.as_u128() as u32);
    known != new && count(known).zip(count(new)).is_some_and(|(known, new)| new <= known && new < u32::MAX)
}

/// The quorum has a voter with this node's id and another data directory: removes it, unless it is running.
pub(super) async fn remove_former_self<H: ControllerHost>(shard: &Rc<H>) {
    match try_to_remove(shard).await {
        Ok(()) => broker_log::info!("removed this node's former data directory from the metadata quorum"),
        Err(why) => {
            broker_log::warn!(
                why,
                "this node is a voter in the metadata quorum with another data directory, and cannot replace it yet"
            );
            shard.sleep(shard.controller_config().election_timeout).await;
        }
    }
}

async fn try_to_remove<H: ControllerHost>(shard: &Rc<H>) -> Result<(), String> {
    let me = shard.broker_id().0;
    let topic = TopicQuery {
        topic_name: CLUSTER_METADATA_TOPIC.into(),
        partitions: vec![PartitionQuery::default()],
        ..Default::default()
    };
    let request = DescribeQuorumRequest { topics: vec![topic], ..Default::default() };
    let described = ask_own(shard, &request, DESCRIBE_QUORUM_VERSION, TIMEOUT, |response| {
        let mut voters =
            response.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|row| &row.current_voters);
        voters
            .find(|voter| voter.replica_id == me)
            .map(|voter| (voter.replica_directory_id, voter.last_fetch_timestamp >= 0))
    });
    let voter_directory_id = match described.await.map_err(|error| error.to_string())?.0 {
        None => return Err("the active controller does not list it".to_owned()),
        Some((_, true)) => return Err("another node with this node_id is running".to_owned()),
        Some((directory, false)) => directory,
    };
    set_rejoining(&**shard, true);
    let request =
        RemoveRaftVoterRequest { cluster_id: None, voter_id: me, voter_directory_id, ..Default::default() };
    let removed = ask_own(shard, &request, VOTER_CHANGE_VERSION, TIMEOUT, |response| {
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(()),
            code => Err(response.error_message.map_or(code.to_string(), String::from)),
        }
    });
    removed.await.map_err(|error| error.to_string())?.0
}

/// Makes this node a voter again, if it has removed its former self. It is registered as an observer.
pub(super) async fn regain_vote<H: ControllerHost>(shard: Rc<H>) {
    if !shard.read_identity().is_ok_and(|identity| identity.is_some_and(|identity| identity.is_rejoining)) {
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
        match ask_own(&shard, &request, VOTER_CHANGE_VERSION, TIMEOUT, |response| {
            ErrorCode(response.error_code)
        })
        .await
        {
            Ok((ErrorCode::NONE | ErrorCode::DUPLICATE_VOTER, _)) => {
                broker_log::info!("this node is a voter in the metadata quorum again");
                return set_rejoining(&*shard, false);
            }
            outcome => broker_log::debug!(?outcome, "cannot rejoin the metadata quorum as a voter yet"),
        }
        shard.sleep(RETRY_PAUSE).await;
    }
}

/// Durably, so that a restart in between does not leave the quorum with one voter less.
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
