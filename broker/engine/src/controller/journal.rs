//! This node's copy of the quorum's log: `metadata.log` in the data directory. Each
//! [`coord::quorum::journal`] record is stored as one [`storage::record_log`] record.
//!
//! A log in the legacy, pre-quorum format (one [`coord::metadata::entry`] per record) is converted: its image
//! becomes the first snapshot of a single-node quorum. The file is replaced atomically, so a crash leaves one
//! format or the other.

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use coord::codec::RecordError;
use coord::metadata::{MetadataImage, ReplayError, decode_entry, encode_entry};
use coord::quorum::{JournalRecord, PersistRequest, RecoveredState, bootstrap, recover};
use coord::types::BrokerId;
use storage::StorageError;
use storage::disk::Disk;
use storage::record_log::RecordLog;
use tokio::sync::mpsc;

use super::ControllerError;

const LOGGER: &str = "broker::controller::journal";

/// The file's name in the data directory.
pub(crate) const FILE: &str = "metadata.log";

/// The maximum number of persist requests per write.
const BATCH_MAX: usize = 1000;

/// The journal's current size and its size after the last snapshot, which determine when the next snapshot is
/// due.
#[derive(Debug, Default)]
pub struct JournalSize {
    bytes: Cell<u64>,
    bytes_after_snapshot: Cell<u64>,
}

impl JournalSize {
    /// Whether the journal has at least `bytes_min` and has doubled since the last snapshot.
    pub fn has_grown(&self, bytes_min: u64) -> bool {
        self.bytes.get() >= 2 * self.bytes_after_snapshot.get().max(bytes_min / 2)
    }
}

/// The journal on disk.
pub(crate) struct Journal<D: Disk> {
    log: RecordLog<D>,
    size: Rc<JournalSize>,
}

/// Why the journal cannot be opened.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    /// A checksum or the file's framing is invalid.
    #[error("{0}")]
    Corrupt(String),
    /// The disk has failed, a newer release wrote the file, or its records cannot be decoded or replayed.
    #[error(transparent)]
    Other(#[from] ControllerError),
}

/// An open journal and the state recovered from it.
pub(crate) struct OpenedJournal<D: Disk> {
    pub journal: Journal<D>,
    pub recovered: RecoveredState,
    /// Whether the journal was empty or missing: the node or its disk is new, or the file was lost.
    pub is_new: bool,
}

impl<D: Disk> OpenedJournal<D> {
    /// Bootstraps a quorum of `voters` in a new journal. Without voters the journal stays empty, and the log
    /// is replicated from the leader.
    pub(crate) async fn bootstrap(&mut self, voters: &[BrokerId]) -> Result<(), ControllerError> {
        if !self.is_new || voters.is_empty() {
            return Ok(());
        }
        let records = bootstrap(voters, Bytes::new());
        self.journal.append(&records).await?;
        self.recovered = recover(records).map_err(|error| ControllerError::Failed(error.to_string()))?;
        Ok(())
    }
}

impl<D: Disk> Journal<D> {
    /// Opens the journal, or creates an empty one; see [`OpenedJournal::bootstrap`].
    pub(crate) async fn open(disk: D, data_dir: &Path, me: BrokerId) -> Result<OpenedJournal<D>, OpenError> {
        let path = data_dir.join(FILE);
        let (log, stored) = RecordLog::open(disk, &path).await.map_err(|error| match error {
            StorageError::Corrupt { .. } => OpenError::Corrupt(error.to_string()),
            error => failed(error).into(),
        })?;
        let size = Rc::new(JournalSize { bytes: Cell::new(log.size_bytes()), ..JournalSize::default() });
        let mut journal = Journal { log, size };
        let damaged = |error: String| ControllerError::Failed(format!("{}: {error}", path.display()));
        let is_new = stored.is_empty();
        let records = if is_legacy_format(&stored) {
            let image = replay_legacy_format(&stored).map_err(|error| damaged(error.to_string()))?;
            let records = bootstrap(&[me], encode_image(&image));
            journal.rewrite(&records).await?;
            broker_log::info!(entries = stored.len(), "converted the metadata log to the quorum format");
            records
        } else {
            let decoded: Result<Vec<_>, _> =
                stored.iter().map(|bytes| JournalRecord::decode(bytes)).collect();
            decoded.map_err(|error| damaged(error.to_string()))?
        };
        let recovered = recover(records).map_err(|error| damaged(error.to_string()))?;
        Ok(OpenedJournal { journal, recovered, is_new })
    }

    /// Renames a corrupt journal to `metadata.log.damaged`, and creates an empty one.
    pub(crate) async fn recreate(
        disk: D,
        data_dir: &Path,
        me: BrokerId,
    ) -> Result<OpenedJournal<D>, ControllerError> {
        let mut opened = Self::open(disk.clone(), data_dir, me).await;
        if let Err(OpenError::Corrupt(_)) = opened {
            let renamed = disk.rename(&data_dir.join(FILE), &data_dir.join(format!("{FILE}.damaged"))).await;
            renamed.map_err(|error| failed(error.into()))?;
            opened = Self::open(disk, data_dir, me).await;
        }
        opened.map_err(|error| ControllerError::Failed(error.to_string()))
    }

    /// A handle to the sizes, which stays current while `run` owns the journal.
    pub(crate) fn size(&self) -> Rc<JournalSize> {
        Rc::clone(&self.size)
    }

    async fn append(&mut self, records: &[JournalRecord]) -> Result<(), ControllerError> {
        let encoded: Vec<Vec<u8>> = records.iter().map(JournalRecord::encode).collect();
        self.log.append(&encoded).await.map_err(failed)?;
        self.size.bytes.set(self.log.size_bytes());
        Ok(())
    }

    async fn rewrite(&mut self, records: &[JournalRecord]) -> Result<(), ControllerError> {
        let encoded: Vec<Vec<u8>> = records.iter().map(JournalRecord::encode).collect();
        let before = self.size.bytes.get();
        self.log.rewrite(&encoded).await.map_err(failed)?;
        self.size.bytes.set(self.log.size_bytes());
        self.size.bytes_after_snapshot.set(self.log.size_bytes());
        broker_log::info!(
            before_bytes = before,
            after_bytes = self.log.size_bytes(),
            "metadata log compacted"
        );
        Ok(())
    }

    /// Persists requests in order. Up to `BATCH_MAX` queued requests share one write and fsync, unless one of
    /// them rewrites the file. Then `on_durable` gets the number of the last one. Returns when the channel
    /// closes, or with the first error.
    pub(crate) async fn run(
        mut self,
        mut persists: mpsc::UnboundedReceiver<PersistRequest>,
        on_durable: impl Fn(u64),
    ) -> Result<(), ControllerError> {
        let mut batch = Vec::new();
        while persists.recv_many(&mut batch, BATCH_MAX).await > 0 {
            let mut pending = Vec::new();
            let mut last = 0;
            for PersistRequest { number, rewrites, mut records } in batch.drain(..) {
                last = number;
                if rewrites {
                    self.append(&pending).await?;
                    pending.clear();
                    self.rewrite(&records).await?;
                } else {
                    pending.append(&mut records);
                }
            }
            self.append(&pending).await?;
            on_durable(last);
        }
        Ok(())
    }
}

fn is_legacy_format(stored: &[Bytes]) -> bool {
    // No quorum journal record decodes as a non-empty entry. Its second byte, the kind, would be the first
    // byte of the record count, and for kind 0 the rest of the count comes from a term below 2^32.
    stored.first().is_some_and(|first| decode_entry(first).is_ok())
}

/// A corrupt entry of a log in the legacy format.
#[derive(Debug, thiserror::Error)]
enum LegacyEntryError {
    #[error("entry {index}: {error}")]
    Decode { index: usize, error: RecordError },
    #[error("entry {index}: {error}")]
    Replay { index: usize, error: ReplayError },
}

fn replay_legacy_format(stored: &[Bytes]) -> Result<MetadataImage, LegacyEntryError> {
    let mut image = MetadataImage::new();
    for (index, entry) in stored.iter().enumerate() {
        let records = decode_entry(entry).map_err(|error| LegacyEntryError::Decode { index, error })?;
        image.replay_all(&records).map_err(|error| LegacyEntryError::Replay { index, error })?;
    }
    Ok(image)
}

/// Encodes an image as the data of a quorum snapshot.
pub(crate) fn encode_image(image: &MetadataImage) -> Bytes {
    encode_entry(&image.snapshot()).into()
}

/// Decodes the data of a snapshot. Empty data is the empty image.
pub(crate) fn decode_image(data: &[u8]) -> Result<MetadataImage, ControllerError> {
    let mut image = MetadataImage::new();
    if !data.is_empty() {
        let unreadable = |error: &dyn std::fmt::Display| {
            ControllerError::Failed(format!("invalid metadata snapshot: {error}"))
        };
        let records = decode_entry(data).map_err(|error| unreadable(&error))?;
        image.replay_all(&records).map_err(|error| unreadable(&error))?;
    }
    Ok(image)
}

fn failed(error: StorageError) -> ControllerError {
    ControllerError::Failed(error.to_string())
}

#[cfg(test)]
mod tests {
    use coord::metadata::MetadataRecord;
    use coord::quorum::LogPosition;
    use coord::quorum::journal::{EntryKind, HardState, LogEntry};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn no_journal_record_is_mistaken_for_the_legacy_format() {
        let cluster = MetadataRecord::Cluster { cluster_id: Uuid::from_u128(1) };
        let legacy = [Bytes::from(encode_entry(&[cluster]))];
        assert!(is_legacy_format(&legacy));
        assert_eq!(replay_legacy_format(&legacy).unwrap().cluster_id(), Uuid::from_u128(1));
        let position = LogPosition { term: 3, index: 9 };
        let entry = |data| JournalRecord::Entry(LogEntry { position, kind: EntryKind::Data, data });
        let vote =
            |term, commit| JournalRecord::HardState(HardState { term, voted_for: BrokerId(1), commit });
        let mut records = bootstrap(&[BrokerId(1)], legacy[0].clone());
        records.extend([entry(legacy[0].clone()), vote(0, 0), vote(1, 7), vote(u64::from(u32::MAX), 1)]);
        for record in records {
            assert!(!is_legacy_format(&[record.encode().into()]), "{record:?}");
        }
    }

    #[test]
    fn an_image_round_trips_through_a_snapshot_and_empty_data_is_the_empty_image() {
        let mut image = MetadataImage::new();
        image.replay(&MetadataRecord::Cluster { cluster_id: Uuid::from_u128(5) }).unwrap();
        assert_eq!(decode_image(&encode_image(&image)).unwrap(), image);
        assert_eq!(decode_image(&[]).unwrap(), MetadataImage::new());
        assert!(decode_image(&[9, 9]).is_err());
    }
}
