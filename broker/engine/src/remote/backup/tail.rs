//! Converts the records in a restore point's packs into chunks, so that a running cluster can serve them.

use std::rc::Rc;

use coord::remote::{Report, Step};
use coord::transaction::TransactionCoordinator;
use protocol::records::{EndTxnMarker, assign, end_txn_marker, iter_batches};
use storage::remote::{
    ChunkBuilder, Extent, FoundChunk, Manifest, PackSizes, RemoteError, RestorePoint, SavedLog,
    TransactionTracker,
};
use storage::{LeaderEpoch, Offset, TopicIdPartition};

use super::steps;
use crate::coordinators::operations;
use crate::remote::RemoteHost;
use crate::remote::object_writer::ObjectWriter;
use crate::remote::state::{TieringError, acquire_quota, new_nonce};

const LOGGER: &str = "broker::remote";

/// The part of a saved log that is stored only in packs.
pub(in crate::remote) struct Tail<'a> {
    pub backup: u64,
    pub point: &'a RestorePoint,
    pub sizes: &'a PackSizes,
    pub saved: &'a SavedLog,
}

/// The outcome of [`Tail::upload`].
#[derive(Default)]
pub(in crate::remote) struct UploadedTail {
    /// The uploaded chunks, and placeholders for offset ranges whose pack data is damaged.
    pub entries: Vec<FoundChunk>,
    /// The leader epochs of the first and the last batch from the packs.
    pub epochs: Option<(LeaderEpoch, LeaderEpoch)>,
    /// The error behind each placeholder, in the order of `entries`.
    pub causes: Vec<RemoteError>,
}

struct ChunkUploader<'a, H> {
    host: &'a H,
    id: TopicIdPartition,
    manifest: &'a Manifest,
    transactions: TransactionTracker,
    open_chunk: Option<(ChunkBuilder, ObjectWriter<'a, H>)>,
    uploaded: UploadedTail,
}

impl<H: RemoteHost> ChunkUploader<'_, H> {
    fn end(&self) -> Offset {
        let open = self.open_chunk.as_ref().map(|(chunk, _)| chunk.extent().end);
        open.or(self.uploaded.entries.last().map(|last| last.extent.end)).unwrap_or(self.manifest.end)
    }

    async fn add(&mut self, batch: &[u8]) -> Result<(), TieringError> {
        let (host, start) = (self.host, self.end());
        let (chunk, output) = self.open_chunk.get_or_insert_with(|| {
            let (object, block_bytes) =
                (self.manifest.object(new_nonce(host)), host.remote().settings.block_bytes);
            (
                ChunkBuilder::new(object, start, block_bytes as u32, host.wall_clock_ms().0),
                ObjectWriter::new(host, object.name(self.id)),
            )
        });
        chunk.add(batch)?;
        Ok(output.write(batch).await?)
    }

    async fn finish_chunk(&mut self) -> Result<(), TieringError> {
        let Some((chunk, mut output)) = self.open_chunk.take() else { return Ok(()) };
        let last_epoch = chunk.last_epoch();
        let (extent, footer) = self.transactions.finish(chunk);
        output.write(&footer).await?;
        output.finish().await?;
        self.uploaded.entries.push(FoundChunk::new(extent, last_epoch));
        Ok(())
    }
}

impl Tail<'_> {
    /// Uploads the records after the end of `manifest` as chunks, named for the manifest's current writer.
    /// `last_chunk` is the manifest's last chunk.
    ///
    /// As in a restore, an open transaction is committed if its commit was already decided, and aborted
    /// otherwise. The markers use `marker_epoch`, or else the epoch of the last record.
    pub(crate) async fn upload<H: RemoteHost>(
        &self,
        host: &H,
        id: TopicIdPartition,
        manifest: &Manifest,
        last_chunk: Option<&Extent>,
        marker_epoch: Option<LeaderEpoch>,
    ) -> Result<UploadedTail, TieringError> {
        let (remote, backup_store) = (host.remote(), host.remote().backup_store(self.backup)?);
        let mut uploader = ChunkUploader {
            host,
            id,
            manifest,
            transactions: TransactionTracker::default(),
            open_chunk: None,
            uploaded: UploadedTail::default(),
        };
        for (pack, piece, offsets) in self.saved.piece_ranges() {
            acquire_quota(host, &remote.settings.fetch_quota, piece.bytes as usize).await;
            match backup_store.read(self.sizes, pack, &[piece]).await?.remove(0) {
                Ok(batches) => {
                    for batch in iter_batches(&batches) {
                        let batch = batch?;
                        uploader.transactions.observe(&batch);
                        if batch.next_offset() > manifest.end.0 {
                            let epoch = LeaderEpoch(batch.leader_epoch());
                            uploader.uploaded.epochs.get_or_insert((epoch, epoch)).1 = epoch;
                            uploader.add(batch.bytes()).await?;
                        }
                    }
                }
                Err(_) if offsets.end <= manifest.end => {}
                Err(cause) => {
                    uploader.finish_chunk().await?;
                    let lost = FoundChunk::lost(
                        manifest.generation,
                        uploader.end()..offsets.end,
                        host.wall_clock_ms().0,
                    );
                    uploader.uploaded.entries.push(lost);
                    uploader.uploaded.causes.push(cause);
                }
            }
        }
        let open = uploader.transactions.open();
        // A chunk uploaded after the point stores the outcome of the transactions whose records it contains.
        let aborted = match last_chunk.filter(|chunk| !chunk.is_lost() && !chunk.is_page) {
            Some(chunk) if open.iter().any(|open| open.first_offset < manifest.end) => {
                Some(remote.objects(id)?.aborted_after(chunk).await?)
            }
            _ => None,
        };
        for open in open {
            let committed = match aborted.as_ref().filter(|_| open.first_offset < manifest.end) {
                Some(aborted) => !aborted.contains(&open.producer_id),
                None => self.point.committing.contains(&open.producer_id),
            };
            let marker = EndTxnMarker { committed, coordinator_epoch: 0 };
            let mut batch = Vec::from(end_txn_marker(
                open.producer_id.0,
                open.producer_epoch,
                marker,
                self.point.id.time_ms,
            ));
            let epoch =
                marker_epoch.or(uploader.uploaded.epochs.map(|(_, last)| last)).unwrap_or(LeaderEpoch(0));
            assign(&mut batch, uploader.end().max(self.saved.end).0, epoch.0, None);
            iter_batches(&batch).flatten().for_each(|marker| uploader.transactions.observe(&marker));
            uploader.add(&batch).await?;
        }
        uploader.finish_chunk().await?;
        Ok(uploader.uploaded)
    }
}

/// Aborts the open transactions of a recovered partition, so that producers cannot commit records that were
/// aborted or lost in the recovery. Does not wait for unavailable coordinators.
pub(in crate::remote) async fn abort_transactions<H: RemoteHost>(host: &Rc<H>, id: TopicIdPartition) {
    let report =
        steps::broadcast_step(host, &steps::active_brokers(&**host), 0, Step::AbortTransactions(id)).await;
    if let Some(error) = report.error {
        broker_log::warn!(partition = %id, error, "cannot abort the open transactions of a recovered partition");
    }
}

/// See [`Step::AbortTransactions`].
pub(super) async fn abort_on_shard<H: RemoteHost>(host: &Rc<H>, id: TopicIdPartition) -> Report {
    let Some(topic) = host.image().topic_by_id(id.topic_id).cloned() else { return Report::default() };
    abort_matching(host, &|name, index| name == &*topic.name && index == id.partition.0).await
}

/// Aborts the open transactions of this shard's coordinators that include a matching topic and partition.
pub(crate) async fn abort_matching<H: RemoteHost>(
    host: &Rc<H>,
    matches: &dyn Fn(&str, i32) -> bool,
) -> Report {
    let mut report = Report::default();
    for partition in host.transactions().coordinators.partitions() {
        for transaction in partition
            .inspect(|coordinator| coordinator.ids_with_open_transaction(matches))
            .unwrap_or_default()
        {
            let abort = move |coordinator: &mut TransactionCoordinator, now, token| {
                coordinator.abort(&transaction, token, now)
            };
            if let Err(code) = operations::submit(host, partition.index, None, abort).await {
                report = Report::failed(code.name());
            }
        }
    }
    report
}
