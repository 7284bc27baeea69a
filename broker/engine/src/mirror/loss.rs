//! Tells a mirror of the records that `log repair` gives up or `log rebuild` replaces, because the other cluster
//! may still have them. That includes a writable topic, which a failback makes a copy again.

use std::rc::Rc;

use coord::metadata::mirror::{LeaderEvent, LeaderReport};
use protocol::ErrorCode;
use storage::TopicIdPartition;

use super::{MirrorHost, control};
use crate::remote::backup::BackupError;
use crate::remote::repair::{self, RebuildOptions, RebuildPlan};
use crate::repair::LossRequest;

type LossError = (ErrorCode, String);

/// Runs `accept`, which gives up records or only validates that. For a mirrored topic, the metadata has the loss first.
pub async fn accept_loss<H: MirrorHost>(
    host: &Rc<H>,
    loss: LossRequest,
    accept: impl AsyncFn(LossRequest) -> Result<(), LossError>,
) -> Result<(), LossError> {
    let is_mirrored = host.image().mirrors().of_topic(loss.id.topic_id).is_some();
    let Some(log) = host.store().partition(&loss.id).filter(|_| is_mirrored && !loss.validate_only) else {
        return accept(loss).await;
    };
    accept(LossRequest { validate_only: true, ..loss }).await?;
    if !log.damage().is_incomplete || loss.start != log.offsets().log_end_offset {
        report(host, loss.id, LeaderEvent::LostRecords(loss.start..loss.end)).await?;
        return accept(loss).await;
    }
    // The mirror copies a lost tail again, unless salvaged batches follow it.
    report(host, loss.id, LeaderEvent::LostTail).await?;
    accept(loss).await?;
    let salvaged = loss.start..log.offsets().log_end_offset;
    if !salvaged.is_empty() && log.has_gaps() {
        report(host, loss.id, LeaderEvent::LostRecords(salvaged)).await?;
    }
    Ok(())
}

/// Starts or polls a rebuild. Its chunks may hold other records than the source, such as those of a drill.
pub async fn rebuild<H: MirrorHost>(
    host: Rc<H>,
    token: u64,
    options: RebuildOptions,
) -> Result<Option<RebuildPlan>, BackupError> {
    let (shard, id) = (Rc::clone(&host), options.id);
    let announce = async move |offsets| {
        if shard.image().mirrors().of_topic(id.topic_id).is_none() {
            return Ok(());
        }
        let reported = report(&shard, id, LeaderEvent::LostRecords(offsets)).await;
        reported.map_err(|(code, text)| BackupError(code, text))
    };
    repair::rebuild(host, token, options, announce).await
}

async fn report<H: MirrorHost>(
    host: &Rc<H>,
    id: TopicIdPartition,
    event: LeaderEvent,
) -> Result<(), LossError> {
    let epoch = || host.image().partition(id).map(|state| state.leader_epoch);
    let generation = || host.image().mirrors().of_topic(id.topic_id).map(|mirror| mirror.status.generation);
    let before = (epoch(), generation());
    let Some(leader_epoch) = before.0 else { return Ok(()) };
    // The controller ignores a report that an election or a switch has overtaken.
    match control::report(host, vec![LeaderReport { id, leader_epoch, event }]).await
        && (epoch(), generation()) == before
    {
        true => Ok(()),
        false => Err((
            ErrorCode::REPLICA_NOT_AVAILABLE,
            "The mirror has not recorded the loss; try again.".to_owned(),
        )),
    }
}
