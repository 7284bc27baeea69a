//! The cluster's problems as the active controller sees them. Runs on shard 0.

use coord::health::{Member, Observation, PartitionProblems, Problem};
use coord::planted::PlantedBug;

use super::host::ControllerHost;

/// Returns the cluster's problems; the list is empty if it is healthy. `None` on a node that follows an
/// active controller, because only the leader knows the state of the voters.
pub fn problems(shard: &impl ControllerHost) -> Option<Vec<Problem>> {
    let (status, image) = (shard.metadata().quorum()?.status(), shard.image());
    if status.leader.is_some() && status.leader != shard.broker_id() {
        return None;
    }
    let mut observation = shard.with_topic_defaults(|defaults| {
        Observation::from_metadata(
            image.brokers(),
            image.topics().map(|topic| &**topic),
            defaults,
            image.format_version(),
        )
    });
    if shard.controller_config().planted.has(PlantedBug::HealthIgnoresReplicas) {
        observation.partitions = PartitionProblems::default();
    }
    let members = status.members.iter().map(|member| Member {
        id: member.id.0,
        is_voter: member.is_voter,
        is_responding: member.is_responding(),
        has_diverged: member.has_diverged,
    });
    observation.members = members.collect();
    let full_disk_brokers =
        shard.metadata().controller.get()?.inspect(|_, sessions| sessions.full_disks().brokers());
    observation.lacks_controller = full_disk_brokers.is_none();
    let mut full_disk_brokers = full_disk_brokers.unwrap_or_default();
    // A standalone node sends no heartbeats.
    full_disk_brokers.extend(shard.metadata().membership.has_full_disk().then(|| shard.broker_id()));
    observation
        .reported
        .extend(full_disk_brokers.iter().map(|id| Problem::produce_rejected(id.0, "the disk is full")));
    observation.reported.extend(Problem::of_mirrors(&image));
    Some(observation.problems())
}
