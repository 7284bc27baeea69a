//! Rebuilds the metadata quorum from one node's log after the permanent loss of a majority of the voters.
//!
//! The lost voters may have committed entries that this log lacks. Every counter therefore jumps past
//! anything they can have reached, so that no epoch or producer id is used twice and other nodes replace
//! their logs with this one.

use storage::data_dir::FormatVersion;
use uuid::{Builder, Version};

use crate::codec::RecordError;
use crate::metadata::decide::{EPOCH_JUMP, ID_JUMP};
use crate::metadata::deletions::DELETIONS_MAX;
use crate::metadata::{
    MetadataImage, MetadataRecord, PartitionImage, ReplayError, TopicImage, decode_entry, encode_entry,
};
use crate::quorum::journal::{EntryKind, HardState, JournalSnapshot};
use crate::quorum::{JournalRecord, LogPosition, Members, RecoveredState};
use crate::types::{BrokerId, LeaderEpoch};

/// The number of low bits of a log index that count entries. The higher bits count recoveries.
const INDEX_BITS: u32 = 40;
const TERM_JUMP: u64 = 1 << 20;

/// The UUID version that marks a broker's incarnation id as possibly outdated: the broker may have registered
/// again in a lost entry.
pub const RECOVERED_ID_VERSION: Version = Version::Sha1;

/// How many recoveries precede the entry at `index`.
pub fn recoveries_before(index: u64) -> u64 {
    index >> INDEX_BITS
}

/// Finds a topic of `earlier` whose creation or later changes are missing from `later`, which shows that
/// their histories have diverged.
pub fn find_lost_topic<'a>(earlier: &'a MetadataImage, later: &MetadataImage) -> Option<&'a str> {
    // Whether `later` cannot have evicted a deletion. Half of `DELETIONS_MAX` leaves a margin, because the
    // set also shrinks when a topic is created again with a deleted id.
    let has_all_deletions =
        earlier.format_version() >= FormatVersion::V3 && later.deleted_topics().len() < DELETIONS_MAX / 2;
    let is_lost = |topic: &TopicImage| match later.topic_by_id(topic.id) {
        None => has_all_deletions && !later.is_deleted(topic.id),
        Some(found) => topic.indexed_partitions().any(|(index, state)| {
            found.partition(index).is_none_or(|found| found.partition_epoch < state.partition_epoch)
        }),
    };
    earlier.topics().find(|topic| is_lost(topic)).map(|topic| &*topic.name)
}

/// The state in a surviving node's metadata log, including entries that are not known to be committed.
#[derive(Debug)]
pub struct Survivor {
    /// The position of the last entry.
    pub last: LogPosition,
    /// The quorum members as of `last`.
    pub members: Members,
    /// The metadata as of `last`.
    pub image: MetadataImage,
    /// The replay error of the entry after `last`, if any. It occurs if a leader that was restored from a
    /// backup appended an entry that conflicts with this log.
    pub conflict: Option<String>,
    term: u64,
}

/// Why a quorum cannot be rebuilt from a log.
#[derive(Debug, thiserror::Error)]
pub enum SurvivorError {
    #[error("it is empty")]
    Empty,
    #[error("it has no cluster metadata")]
    NoClusterId,
    #[error(transparent)]
    Decode(#[from] RecordError),
    #[error(transparent)]
    Snapshot(#[from] ReplayError),
}

impl Survivor {
    /// Replays a log up to its first conflicting entry.
    pub fn read(log: &RecoveredState) -> Result<Survivor, SurvivorError> {
        let decode = |data: &[u8]| match data.is_empty() {
            true => Ok(Vec::new()),
            false => decode_entry(data),
        };
        let snapshot = log.snapshot.as_ref().ok_or(SurvivorError::Empty)?;
        let mut image = MetadataImage::new();
        image.replay_all(&decode(&snapshot.data)?)?;
        for (index, entry) in
            log.entries.iter().enumerate().filter(|(_, entry)| entry.kind == EntryKind::Data)
        {
            // An entry that cannot be decoded comes from a newer release, and is not a conflict.
            if let Err(reason) = image.replay_all(&decode(&entry.data)?) {
                let before = RecoveredState { entries: log.entries[..index].to_vec(), ..log.clone() };
                return Ok(Survivor { conflict: Some(reason.to_string()), ..Survivor::read(&before)? });
            }
        }
        if image.cluster_id().is_nil() {
            return Err(SurvivorError::NoClusterId);
        }
        let last = log.entries.last().map_or(snapshot.position, |entry| entry.position);
        let members = log.latest_members()?;
        Ok(Survivor { last, members, image, conflict: None, term: log.hard_state.term.max(last.term) })
    }

    /// Returns the log of a quorum in which `node_id` is the only voter.
    pub fn rebuild(&self, node_id: BrokerId) -> Vec<JournalRecord> {
        let mut records: Vec<MetadataRecord> =
            self.image.clone().with_mirrors_suspended().snapshot().into_iter().map(after_recovery).collect();
        let producer_ids = MetadataRecord::ProducerIds {
            broker_id: BrokerId(0),
            broker_epoch: 0,
            next_producer_id: self.image.next_producer_id().saturating_add(ID_JUMP),
        };
        records.insert(records.len() - 1, producer_ids);
        let position = LogPosition {
            term: self.term + TERM_JUMP,
            index: (recoveries_before(self.last.index) + 1) << INDEX_BITS,
        };
        // A broker that is still running does not register again, so it must already be a learner to receive
        // the log.
        let learners = self.image.brokers().map(|broker| broker.id).filter(|id| *id != node_id).collect();
        let members = Members { voters: vec![node_id], learners };
        vec![
            JournalRecord::Snapshot(JournalSnapshot {
                position,
                members,
                data: encode_entry(&records).into(),
            }),
            JournalRecord::HardState(HardState {
                term: position.term,
                voted_for: BrokerId::NONE,
                commit: position.index,
            }),
        ]
    }
}

fn after_recovery(mut record: MetadataRecord) -> MetadataRecord {
    match &mut record {
        MetadataRecord::RegisterBroker(broker) => {
            broker.fenced = true;
            if broker.incarnation_id.get_version() == Some(Version::Custom) {
                let id = Builder::from_bytes(broker.incarnation_id.into_bytes())
                    .with_version(RECOVERED_ID_VERSION);
                broker.incarnation_id = id.into_uuid();
            }
        }
        MetadataRecord::Topic { partitions, .. } => {
            partitions.iter_mut().map(std::sync::Arc::make_mut).for_each(reset_for_election)
        }
        MetadataRecord::SnapshotEnd { next_offset } => *next_offset = next_offset.saturating_add(ID_JUMP),
        _ => {}
    }
    record
}

/// Clears the leader and moves the ISR into the ELR, so that the first ELR member to return is elected.
fn reset_for_election(state: &mut PartitionImage) {
    state.eligible_leader_replicas =
        state.replicas.iter().copied().filter(|id| state.is_in_isr_or_elr(*id)).collect();
    (state.leader, state.in_sync_replicas) = (BrokerId::NONE, Box::default());
    state.leader_epoch = LeaderEpoch(state.leader_epoch.0.saturating_add(EPOCH_JUMP));
    state.partition_epoch = state.partition_epoch.saturating_add(EPOCH_JUMP);
    // A lost node may still return, with committed records that the new leader lacks.
    state.last_unclean_epoch = state.leader_epoch;
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::quorum::journal::LogEntry;
    use crate::quorum::{bootstrap, recover};

    fn log() -> RecoveredState {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Box<[_]>>();
        let records = [
            MetadataRecord::Cluster { cluster_id: Uuid::from_u128(1) },
            MetadataRecord::ProducerIds { broker_id: BrokerId(1), broker_epoch: 0, next_producer_id: 1000 },
            MetadataRecord::Topic {
                topic_id: Uuid::from_u128(2),
                name: "t".into(),
                configs: Vec::new(),
                partitions: vec![PartitionImage::new(BrokerId(1), ids(&[1, 2, 3]), ids(&[1, 3])).into()],
            },
        ];
        let (position, data) = (LogPosition { term: 4, index: 2 }, encode_entry(&records).into());
        let entry = JournalRecord::Entry(LogEntry { position, kind: EntryKind::Data, data });
        recover(bootstrap(&ids(&[1, 2, 3]), Default::default()).into_iter().chain([entry])).unwrap()
    }

    #[test]
    fn each_recovery_keeps_the_former_isr_eligible_and_reuses_no_epoch_or_id() {
        let mut before = Survivor::read(&log()).unwrap();
        for count in 1..3 {
            let after = Survivor::read(&recover(before.rebuild(BrokerId(3))).unwrap()).unwrap();
            assert_eq!(after.members.voters, [BrokerId(3)]);
            assert_eq!(recoveries_before(after.last.index), count);
            let [old, new] =
                [&before, &after].map(|survivor| &survivor.image.topic("t").unwrap().partitions[0]);
            assert_eq!(*new.eligible_leader_replicas, [BrokerId(1), BrokerId(3)]);
            assert!(
                new.leader_epoch.0 > old.leader_epoch.0 + 1000 && after.last.term > before.last.term + 1000
            );
            assert!(after.image.next_producer_id() > before.image.next_producer_id() + 1_000_000);
            before = after;
        }
    }

    #[test]
    fn a_log_is_read_up_to_an_entry_that_contradicts_it() {
        let mut log = log();
        log.entries.push(LogEntry { position: LogPosition { term: 5, index: 3 }, ..log.entries[0].clone() });
        let survivor = Survivor::read(&log).unwrap();
        assert_eq!(
            (survivor.last.index, survivor.image.topic_count(), survivor.conflict.is_some()),
            (2, 1, true)
        );
    }

    #[test]
    fn a_topic_is_lost_if_a_later_image_has_neither_its_changes_nor_its_deletion() {
        let after = |image: &MetadataImage, record: MetadataRecord| {
            let mut image = image.clone();
            image.replay(&record).unwrap();
            image
        };
        let (topic_id, empty) = (Uuid::from_u128(2), MetadataImage::new());
        let unfinalized = Survivor::read(&log()).unwrap().image;
        let feature = crate::metadata::decide::FORMAT_VERSION.to_owned();
        let image = after(&unfinalized, MetadataRecord::FeatureLevel { feature, level: 3 });
        assert_eq!(find_lost_topic(&image, &empty), Some("t"));
        assert_eq!(find_lost_topic(&unfinalized, &empty), None, "its snapshots omit deletions");
        assert_eq!(find_lost_topic(&image, &after(&image, MetadataRecord::RemoveTopic { topic_id })), None);
        let partitions = image.topic("t").unwrap().partitions.clone();
        let first_partition = crate::types::PartitionId(1);
        let grown = after(&image, MetadataRecord::Partitions { topic_id, first_partition, partitions });
        assert_eq!((find_lost_topic(&image, &grown), find_lost_topic(&grown, &image)), (None, Some("t")));
    }

    #[test]
    fn a_log_without_a_cluster_cannot_be_recovered_from() {
        assert!(Survivor::read(&RecoveredState::default()).is_err());
        assert!(Survivor::read(&recover(bootstrap(&[BrokerId(1)], Default::default())).unwrap()).is_err());
    }
}
