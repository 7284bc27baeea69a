//! The task on shard 0 that applies committed entries to this node's shards, in order.
//!
//! Startup has three stages. While the node loads, entries update only the image of shard 0, which the other
//! shards then copy. While the shards open their logs, nothing is published. After that, each batch of
//! entries reaches all shards before the next one is sent.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use coord::health::DIVERGED_ADVICE;
use coord::metadata::MetadataImage;
use coord::recovery::recoveries_before;
use futures::FutureExt;

use super::host::{ControllerHost, QuorumEvent};
use super::journal::encode_image;
use super::quorum::Quorum;
use super::watched::Watched;
use super::{ControllerError, publish};
use crate::metadata::backlog::{Batch, Committed};

/// The lifecycle stage of the node, which determines where entries are applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// Entries are applied only to the image of shard 0.
    Loading,
    /// The shards open the logs in their image. No entries are applied.
    Opening,
    /// Entries are applied to all shards.
    Open,
    /// The shards are being shut down.
    Closing,
}

/// The progress of this node's shards in applying the metadata log. Lives on shard 0.
pub struct Applied {
    stage: Cell<Stage>,
    /// The last entry that all shards have applied; while loading, the last that shard 0 has applied.
    index: Watched<u64>,
    is_busy: Watched<bool>,
}

impl Default for Applied {
    fn default() -> Self {
        Applied { stage: Cell::new(Stage::Loading), index: Watched::default(), is_busy: Watched::default() }
    }
}

impl Applied {
    pub fn stage(&self) -> Stage {
        self.stage.get()
    }

    /// Enters `stage` and wakes the apply task.
    pub fn enter<H: ControllerHost>(&self, stage: Stage, quorum: &Quorum<H>) {
        self.stage.set(stage);
        quorum.news.notify_one();
    }

    /// The last entry that all shards have applied.
    pub fn index(&self) -> u64 {
        self.index.get()
    }

    /// Waits until all shards have applied the entry at `index`.
    pub fn reach(&self, index: u64) -> impl Future<Output = ()> + use<> {
        self.index.wait_for(move |reached| reached >= index).map(drop)
    }

    /// Stops publishing, and waits for the batch in progress.
    pub async fn close<H: ControllerHost>(&self, quorum: &Quorum<H>) {
        self.enter(Stage::Closing, quorum);
        self.is_busy.wait_for(|is_busy| !is_busy).await;
    }
}

/// Applies committed entries and follows leadership changes. Returns only on failure.
pub async fn run<H: ControllerHost>(shard: Rc<H>, quorum: Rc<Quorum<H>>) -> Result<(), ControllerError> {
    let applied = &shard.metadata().applied;
    loop {
        if let Some(term) = quorum.office() {
            take_office(&shard, &quorum, term)?;
        } else {
            shard.metadata().leave_office();
        }
        let progressed = match applied.stage() {
            Stage::Loading => take_alone(&shard, &quorum)?,
            Stage::Open => {
                applied.is_busy.set(true);
                let published = publish_some(&shard, &quorum).await;
                applied.is_busy.set(false);
                published?
            }
            Stage::Opening | Stage::Closing => None,
        };
        if let Some(index) = progressed {
            applied.index.set(index);
            shard.witness_quorum(QuorumEvent::Applied(index));
        }
        snapshot_if_due(&shard, &quorum);
        if progressed.is_none() {
            quorum.news.notified().await;
        }
    }
}

/// Activates the controller with all committed entries, including those that the shards have not applied yet.
fn take_office<H: ControllerHost>(
    shard: &Rc<H>,
    quorum: &Rc<Quorum<H>>,
    term: u64,
) -> Result<(), ControllerError> {
    let Some(controller) = shard.metadata().controller.get() else { return Ok(()) };
    if controller.term() == Some(term) {
        return Ok(());
    }
    let mut image = MetadataImage::clone(&shard.image());
    for committed in quorum.backlog().iter() {
        match committed {
            Committed::Entry(_, records) => image.replay_all(records).map_err(not_replayed)?,
            Committed::Snapshot(_, snapshot) => {
                let earlier = std::mem::replace(&mut image, MetadataImage::clone(snapshot));
                image.inherit_deletions(&earlier);
            }
        }
    }
    controller.take_office(term, image);
    Ok(())
}

/// Applies the backlog to the image of shard 0 only. Returns the index of the last entry.
fn take_alone<H: ControllerHost>(shard: &Rc<H>, quorum: &Quorum<H>) -> Result<Option<u64>, ControllerError> {
    let mut last = None;
    while let Some(committed) = quorum.take_committed() {
        last = Some(committed.index());
        shard.metadata().image.take(committed).map_err(not_replayed)?;
    }
    Ok(last)
}

/// Applies the next batch of the backlog to all shards. Returns the index of its last entry.
async fn publish_some<H: ControllerHost>(
    shard: &Rc<H>,
    quorum: &Quorum<H>,
) -> Result<Option<u64>, ControllerError> {
    let Some((last, batch)) = quorum.take_batch() else { return Ok(None) };
    if shard.controller_config().is_broker
        && recoveries_before(last) > recoveries_before(shard.metadata().applied.index())
    {
        // Partitions that the recovered metadata lacks can be quarantined only at startup.
        return Err(ControllerError::Failed(
            "the metadata quorum was recovered; restart this broker".to_owned(),
        ));
    }
    match batch {
        Batch::Records(records) if records.is_empty() => {}
        Batch::Records(records) => publish::to_all_shards(shard, Arc::from(records)).await?,
        Batch::Image(mut image) => {
            image.inherit_deletions(&shard.image());
            publish::image_to_all_shards(shard, *image).await?;
        }
    }
    Ok(Some(last))
}

/// A snapshot must be exactly the state after the last committed entry.
fn snapshot_if_due<H: ControllerHost>(shard: &Rc<H>, quorum: &Rc<Quorum<H>>) {
    let is_exact = quorum.backlog().is_empty() && shard.metadata().applied.index() == quorum.applied().index;
    if is_exact && quorum.wants_snapshot() {
        quorum.snapshot_taken(encode_image(&shard.image()));
    }
}

fn not_replayed(error: coord::metadata::ReplayError) -> ControllerError {
    ControllerError::Failed(format!(
        "{error}; this node's metadata log may have diverged from the quorum's: {DIVERGED_ADVICE}"
    ))
}
