//! The changes of partition states that leaders report (ReportMirrors).

use std::collections::BTreeSet;

use coord_base::types::BrokerId;

use super::truncation;
use crate::decide::{DecideContext, Decision};
use crate::mirror::{
    LeaderEvent, LeaderReport, LeaderReports, Mirror, MirrorChange, MirrorPartition, PartitionState, Phase,
};
use crate::{MetadataImage, MetadataRecord};

/// The number of source epochs that a partition remembers.
const SOURCE_EPOCHS_MAX: usize = 16;

/// Applies the reports that fit their partitions' leader epochs and states. Replies `false` if a switch has
/// overtaken some of them, which the sender must then reconsider.
pub fn report_mirrors(
    image: &MetadataImage,
    sender: BrokerId,
    LeaderReports { reports, generations }: LeaderReports,
    context: &mut DecideContext<'_>,
) -> Decision<bool> {
    let (mut image, mut decision) = (image.clone(), Decision::unchanged(true));
    let mut topics_with_suffix = BTreeSet::new();
    for report in reports {
        let is_leader = image
            .partition(report.id)
            .is_some_and(|state| state.leader == sender && state.leader_epoch == report.leader_epoch);
        let Some(mirror) = image.mirrors().of_topic(report.id.topic_id).filter(|_| is_leader) else {
            continue;
        };
        if generations.get(&mirror.name) != Some(&mirror.status.generation) {
            decision.reply = false;
            continue;
        }
        let Some(partition) = mirror.partition(report.id) else { continue };
        let records = match (&report.event, &partition.state) {
            (LeaderEvent::HasSuffix, PartitionState::Resyncing(_))
                if topics_with_suffix.insert(report.id.topic_id) =>
            {
                truncation::on_has_suffix(&image, report.id.topic_id, context)
            }
            (LeaderEvent::Saved(saved), PartitionState::Resyncing(_)) => {
                truncation::on_saved(&image, mirror, report.id, *saved)
            }
            (LeaderEvent::LostTail, _) => {
                let mut next = partition.clone();
                next.forget_progress();
                let cut = mirror.status.phase.has_copies().then_some(MirrorChange::Cut(None));
                let changes = cut.into_iter().chain([MirrorChange::Partition(report.id, next)]);
                changes.map(|change| change.record(&mirror.name)).collect()
            }
            _ => change_state(mirror, partition, report).into_iter().collect(),
        };
        image.replay_all(&records).expect("the records were decided on this image");
        decision.records.extend(records);
    }
    decision
}

fn change_state(mirror: &Mirror, current: &MirrorPartition, report: LeaderReport) -> Option<MetadataRecord> {
    let mut next = current.clone();
    match (report.event, &current.state) {
        // A delayed duplicate must not remove later entries.
        (LeaderEvent::SourceEpoch(entry), PartitionState::Copying)
            if !next.source_epochs.contains(&entry) =>
        {
            let epochs = &mut next.source_epochs;
            epochs.retain(|earlier| earlier.start < entry.start);
            epochs.push(entry);
            epochs.drain(..epochs.len().saturating_sub(SOURCE_EPOCHS_MAX));
        }
        (LeaderEvent::CaughtUp(time_ms, first_copy), PartitionState::Copying) => {
            (next.caught_up_ms, next.first_copy) = (Some(time_ms), first_copy)
        }
        (LeaderEvent::LostRecords(lost), _) => {
            let earlier = next.lost.unwrap_or(lost.clone());
            next.lost = Some(lost.start.min(earlier.start)..lost.end.max(earlier.end));
        }
        (LeaderEvent::Diverged(reason), PartitionState::Copying) => {
            next.state = PartitionState::Diverged(reason)
        }
        (LeaderEvent::Resynced, PartitionState::Resyncing(_) | PartitionState::Truncating(_)) => {
            (next.state, next.source_epochs) = (PartitionState::Copying, Vec::new())
        }
        (LeaderEvent::Stopped(fork), PartitionState::Copying | PartitionState::Diverged(_))
            if matches!(mirror.status.phase, Phase::Stopping(_)) =>
        {
            next.state = PartitionState::Stopped(fork)
        }
        _ => return None,
    }
    Some(MirrorChange::Partition(report.id, next).record(&mirror.name))
}
