//! The group offsets in a restore point, from a replay of its `__consumer_offsets`. Later points usually only
//! add pieces to these logs, so the replay continues from point to point.

use std::collections::BTreeMap;
use std::rc::Rc;

use coord::group::GroupCoordinator;
use coord::metadata::mirror::GroupOffsets;
use coord::names::GROUP_METADATA_TOPIC;
use protocol::records::iter_batches;
use storage::TopicIdPartition;
use storage::remote::{PackId, Piece};

use super::point::Point;
use crate::coordinators::load::{LoadError, replay_records};
use crate::coordinators::marker;
use crate::mirror::cuts::partition_ids;
use crate::mirror::source::SourceError;

const READ_BYTES: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Replay {
    /// Each log's state, and the pieces that it results from.
    logs: BTreeMap<TopicIdPartition, (GroupCoordinator, Vec<(PackId, Piece)>)>,
}

impl Replay {
    pub(super) async fn groups_at(&mut self, point: &Point) -> Result<Vec<GroupOffsets>, SourceError> {
        let (committing, mut groups) = (point.committing.iter().map(|id| id.0).collect(), Vec::new());
        for id in point.image.topic(GROUP_METADATA_TOPIC).into_iter().flat_map(|topic| partition_ids(topic)) {
            let pieces = point.saved.logs.get(&id).map_or(&[][..], |log| &log.pieces);
            let known = self.logs.remove(&id).filter(|(_, replayed)| pieces.starts_with(replayed));
            let (mut coordinator, mut replayed) =
                known.unwrap_or_else(|| (GroupCoordinator::new(Rc::default(), 0), Vec::new()));
            while replayed.len() < pieces.len() {
                for batches in point.read_pieces(&pieces[replayed.len()..], READ_BYTES).await? {
                    replay(&batches, &mut coordinator).map_err(|error| {
                        SourceError::Unreachable(format!(
                            "cannot read the group offsets in the bucket: {error}"
                        ))
                    })?;
                    replayed.push(pieces[replayed.len()]);
                }
            }
            groups.extend(coordinator.export_offsets(&point.image, &committing));
            self.logs.insert(id, (coordinator, replayed));
        }
        Ok(groups)
    }
}

fn replay(batches: &[u8], coordinator: &mut GroupCoordinator) -> Result<(), LoadError> {
    for batch in iter_batches(batches) {
        match batch? {
            batch if batch.is_control() => marker::replay(&batch, coordinator),
            batch => _ = replay_records(&batch, coordinator)?,
        }
    }
    Ok(())
}
