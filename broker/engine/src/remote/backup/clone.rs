//! Clones a topic: uploads the records that are in no chunk yet (its *tail*), copies its manifests, and
//! creates a topic whose local logs start where those manifests end.

use std::collections::BTreeSet;
use std::rc::Rc;

use coord::error::CoordError;
use coord::metadata::decide::{self, Decision};
use coord::remote::{Command, Report, Step};
use futures::{StreamExt, TryStreamExt, stream};
use storage::remote::{Manifest, clone_family_id};
use storage::{LeaderEpoch, TopicIdPartition};
use uuid::Uuid;

use super::BackupError;
use super::cuts::established_leadership;
use super::steps::{active_brokers, broadcast_step};
use crate::controller::commands::submit;
use crate::remote::state::TieringError;
use crate::remote::writer::ManifestWriter;
use crate::remote::{RemoteHost, catalog};

/// How long to wait for the upload of the source's tail. Shorter than the timeout of a forwarded request.
const FLUSH_TIMEOUT_MS: i64 = 20_000;
const CONCURRENT_COMMANDS_MAX: usize = 64;

/// Clones `source` as `name`, and returns the clone's topic id. The clone has at least the records that were
/// acknowledged before the call.
pub async fn clone_topic<H: RemoteHost>(
    host: Rc<H>,
    source: String,
    name: String,
) -> Result<Uuid, BackupError> {
    if host.remote().settings.tiers_all_topics {
        submit(&host, |image, _| Ok(Decision { records: decide::tier_all_topics(image), reply: () })).await?;
    }
    let checked_name = name.clone();
    let checked = submit(&host, move |image, context| {
        let source = image.topic(&source).ok_or(CoordError::UnknownTopicOrPartition)?.clone();
        decide::check_clonable(&source)?;
        let id = Uuid::from_u64_pair(clone_family_id(source.id), context.new_id().as_u64_pair().1);
        decide::clone_topic(image, &source, (id, &checked_name), LeaderEpoch(0), context)?;
        Ok(Decision::unchanged((source, id)))
    });
    let (source, id) = checked.await?;
    let partitions: BTreeSet<_> =
        source.indexed_partitions().map(|(index, _)| TopicIdPartition::new(source.id, index)).collect();
    await_flush(&host, source.id, partitions.clone()).await?;
    let tiering_epoch = coord::config::topic::tiering_epoch(&source.configs);
    let generation = || Manifest::new_generation(tiering_epoch, host.random_bits());
    let copies = stream::iter(partitions)
        .map(|partition| catalog::send(&host, partition, Command::Clone(id, generation())));
    let last_epoch = copies
        .buffered(CONCURRENT_COMMANDS_MAX)
        .try_fold(None, async |last, copy| Ok(copy.and_then(|copy| copy.last_epoch).max(last)));
    let epoch = LeaderEpoch(
        last_epoch.await.map_err(TieringError::Catalog)?.map_or(0, |epoch| epoch.0.saturating_add(1)),
    );
    submit(&host, move |image, context| decide::clone_topic(image, &source, (id, &name), epoch, context))
        .await?;
    Ok(id)
}

async fn await_flush<H: RemoteHost>(
    host: &Rc<H>,
    topic_id: Uuid,
    mut remaining: BTreeSet<TopicIdPartition>,
) -> Result<(), TieringError> {
    let (token, deadline_ms) = (host.random_bits(), host.now_ms() + FLUSH_TIMEOUT_MS);
    loop {
        let report = broadcast_step(host, &active_brokers(&**host), token, Step::Flush(topic_id)).await;
        for log in &report.logs {
            if host.partition_state(&log.id).is_some_and(|state| state.leader_epoch == log.epoch)
                && log.is_tiered
            {
                remaining.remove(&log.id);
            }
        }
        let Some(first) = remaining.first() else { return Ok(()) };
        if host.now_ms() >= deadline_ms {
            let cause = report.error.unwrap_or_else(|| {
                "it has an open transaction, is unavailable, or is behind with its uploads".to_owned()
            });
            return Err(TieringError::Step(format!(
                "timed out uploading partition {}: {cause}",
                first.partition
            )));
        }
        host.sleep(host.remote().settings.ticks(1) / 10).await;
    }
}

/// Requests uploads up to each partition's high watermark as of the first call with `token`, and reports the
/// partitions whose chunks have reached that offset.
pub(super) fn flush(host: &impl RemoteHost, token: u64, topic_id: Uuid) -> Report {
    let mut report = Report { error: host.remote().current_error(host.now_ms()), ..Report::default() };
    for log in host.store().tiered_logs().iter().filter(|log| log.id().topic_id == topic_id) {
        let Some((leadership, writer)) =
            established_leadership(host, log).zip(ManifestWriter::for_log(host, log))
        else {
            continue;
        };
        let (mut flushes, now_ms) = (writer.flushes.borrow_mut(), host.now_ms());
        flushes.retain(|_, (_, since_ms)| now_ms - *since_ms < FLUSH_TIMEOUT_MS);
        let (end, _) = *flushes.entry(token).or_insert((log.offsets().high_watermark, now_ms));
        match log.manifest().is_some_and(|manifest| manifest.end >= end) {
            true => report.logs.push(leadership),
            false => log.require_upload(end),
        }
    }
    report
}
