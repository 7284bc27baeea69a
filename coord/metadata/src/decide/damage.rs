//! Brokers' reports of damaged, incomplete and repaired replicas.

use std::collections::BTreeMap;

use coord_base::error::CoordError;
use coord_base::types::BrokerId;
use storage::TopicIdPartition;
use storage::data_dir::FormatVersion;

use super::Decision;
use super::replication::{ClusterView, check_broker_epoch};
use crate::partition::ReplicaCondition;
use crate::record::MetadataRecord;

/// Records the condition of a broker's replicas (ReportReplicas). Partitions that it no longer holds are
/// ignored.
pub fn report_replicas(
    view: ClusterView<'_>,
    broker: BrokerId,
    broker_epoch: i64,
    reports: &[(TopicIdPartition, ReplicaCondition)],
) -> Result<Decision<()>, CoordError> {
    check_broker_epoch(view.image, broker, broker_epoch)?;
    if view.image.format_version() < FormatVersion::V2 {
        return Err(CoordError::InvalidRequest("Damaged replicas need format version 2.".to_owned()));
    }
    let change = |(id, condition): (TopicIdPartition, ReplicaCondition)| {
        let (topic, state) = view.partition(id).ok()?;
        let state =
            view.with_context(topic, None, |context, _| state.with_condition(broker, condition, context))?;
        Some(MetadataRecord::PartitionChange {
            topic_id: id.topic_id,
            partition: id.partition,
            state: state.into(),
        })
    };
    let distinct: BTreeMap<_, _> = reports.iter().copied().collect();
    Ok(Decision { records: distinct.into_iter().filter_map(change).collect(), reply: () })
}

#[cfg(test)]
mod tests {
    use ReplicaCondition::{Damaged, Incomplete, Intact};

    use super::*;
    use crate::partition::{IsrProposal, PartitionImage, TransitionContext};

    fn context() -> TransitionContext<'static> {
        TransitionContext {
            min_insync_replicas: 2,
            is_active: &|_| true,
            has_directory: &|_, _| true,
            broker_epoch: &|_| Some(0),
            planted: Default::default(),
        }
    }

    fn after_reports(reports: &[(i32, ReplicaCondition)]) -> PartitionImage {
        let all: Box<[BrokerId]> = [1, 2, 3].map(BrokerId).into();
        reports.iter().fold(PartitionImage::new(BrokerId(1), all.clone(), all), |state, (id, condition)| {
            state.with_condition(BrokerId(*id), *condition, &context()).unwrap()
        })
    }

    fn leader_isr_elr(state: &PartitionImage) -> (i32, Vec<i32>, Vec<i32>) {
        let ids = |list: &[BrokerId]| list.iter().map(|id| id.0).collect();
        (state.leader.0, ids(&state.in_sync_replicas), ids(&state.eligible_leader_replicas))
    }

    fn propose(state: &PartitionImage, members: &[i32]) -> Result<PartitionImage, CoordError> {
        let members: Vec<_> = members.iter().map(|id| (BrokerId(*id), 0)).collect();
        let proposal = IsrProposal {
            sender: state.leader,
            leader_epoch: state.leader_epoch,
            partition_epoch: state.partition_epoch,
            in_sync_replicas: &members,
        };
        state.with_in_sync_replicas(&proposal, &context())
    }

    #[test]
    fn a_damaged_replica_stays_out_of_the_isr_until_it_is_intact() {
        let damaged = after_reports(&[(1, Damaged)]);
        assert_eq!(leader_isr_elr(&damaged), (2, vec![2, 3], vec![]));
        assert_eq!(damaged.with_condition(BrokerId(1), Damaged, &context()), None);
        assert_eq!(propose(&damaged, &[1, 2, 3]), Err(CoordError::IneligibleReplica));
        assert!(propose(&after_reports(&[(1, Damaged), (1, Intact)]), &[1, 2, 3]).is_ok());
    }

    #[test]
    fn a_damaged_replica_leads_only_while_no_intact_one_can() {
        let all = [(1, Damaged), (2, Damaged), (3, Damaged)];
        assert_eq!(leader_isr_elr(&after_reports(&all)), (3, vec![3], vec![2]));
        assert_eq!(
            leader_isr_elr(&after_reports(&[&all[..], &[(2, Intact)]].concat())),
            (2, vec![2], vec![3])
        );
        let non_isr_intact = after_reports(&[&all[..], &[(1, Intact)]].concat());
        assert_eq!(non_isr_intact.leader, BrokerId(3), "broker 1 may lack committed records");
        assert_eq!(leader_isr_elr(&propose(&non_isr_intact, &[1, 3]).unwrap()), (1, vec![1], vec![2, 3]));
    }

    #[test]
    fn a_damaged_leader_yields_to_an_intact_eligible_replica_that_returns() {
        let alone = TransitionContext { is_active: &|id| id == BrokerId(1), ..context() };
        let state = [2, 3]
            .iter()
            .fold(after_reports(&[]), |state, id| state.without_broker(BrokerId(*id), &alone).unwrap());
        let state = state.with_condition(BrokerId(1), Damaged, &alone).unwrap();
        assert_eq!(
            (leader_isr_elr(&state), state.with_elected_leader(&alone, true)),
            ((1, vec![1], vec![3]), None)
        );
        assert_eq!(
            leader_isr_elr(&state.with_elected_leader(&context(), false).unwrap()),
            (3, vec![3], vec![1])
        );
    }

    #[test]
    fn an_incomplete_replica_leaves_the_isr_and_elr_unless_it_is_the_sole_replica() {
        assert_eq!(
            leader_isr_elr(&after_reports(&[(1, Incomplete), (2, Incomplete), (3, Incomplete)])),
            (-1, vec![], vec![])
        );
        let sole = PartitionImage::new(BrokerId(1), [BrokerId(1)].into(), [BrokerId(1)].into());
        let sole = sole.with_condition(BrokerId(1), Incomplete, &context()).unwrap();
        assert_eq!(leader_isr_elr(&sole), (1, vec![1], vec![]));
        assert!(sole.has_only_damaged_copies());
    }
}
