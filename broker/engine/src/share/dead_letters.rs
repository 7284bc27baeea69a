//! Copies a share partition's undeliverable records to the group's dead-letter topic (KIP-1191). A record
//! that needs a copy is archived only once the copy is durable.

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use coord::config::group::dead_letter_owner::DeadLetterOwner;
use coord::config::group::share::{DEAD_LETTERS_ENABLED, ShareConfig};
use coord::config::is_true;
use coord::group::share::state::ArchiveCause;
use coord::planted::PlantedBug;
use coord::share::{SHARE_VERSION, SharePartition};
use protocol::ErrorCode;
use protocol::client::isolation::AbortedTransactions;
use protocol::messages::fetch::AbortedTransaction;
use storage::{Offset, PartitionId, TopicIdPartition};

use super::dead_letter_batch::DeadLetters;
use super::hosted_partition::HostedSharePartition;
use super::{DeadLetterError, ShareHost, peers};

const LOGGER: &str = "broker::share";
const RETRY_BACKOFF_MIN: Duration = Duration::from_millis(100);
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The backoff from which a share partition counts as blocked. A leader change rarely takes this long.
const BLOCKED_BACKOFF: Duration = Duration::from_millis(1_600);
const READ_BYTES: usize = 256 << 10;

/// The result of a successful attempt.
enum Progress {
    Archived,
    /// The first due record is in a transaction that may still be aborted.
    OpenTransaction,
}

pub(super) async fn run<H: ShareHost>(host: Rc<H>, hosted: Rc<HostedSharePartition<H::Disk>>) {
    let mut backoff = RETRY_BACKOFF_MIN;
    // Dead letters that an earlier leader has left count as blocked from their first failure.
    let mut is_overdue = hosted.inspect(|core| core.dead_letters().next().is_some()) == Some(true);
    loop {
        hosted
            .write_completed
            .wait_until(|| hosted.inspect(|core| core.dead_letters().next().is_some()) != Some(false))
            .await;
        if !hosted.refresh(&*host) {
            return;
        }
        let reason = match Box::pin(write_batch(&host, &hosted)).await {
            Ok(Progress::Archived) => {
                (backoff, is_overdue) = (RETRY_BACKOFF_MIN, false);
                hosted.dead_letter_failure.take();
                host.share_partitions().end_deferral(&hosted.group, hosted.log.id());
                continue;
            }
            Ok(Progress::OpenTransaction) => None,
            Err(error) => Some(error.to_string()),
        };
        hosted
            .dead_letter_failure
            .replace(reason.clone().filter(|_| is_overdue || backoff >= BLOCKED_BACKOFF));
        if let Some(reason) = reason {
            host.share_partitions().dead_letter_failures.increment();
            let (group, topic) = (&*hosted.group, &**hosted.log.topic());
            broker_log::warn!(
                group,
                topic,
                partition = hosted.log.id().partition.0,
                reason,
                "cannot write dead letters; retrying"
            );
        }
        host.sleep(backoff).await;
        backoff = (2 * backoff).min(RETRY_BACKOFF_MAX);
        // Force a state write before retrying, to detect an offset reset that has made the records available
        // again.
        let write = hosted.update(&*host, SharePartition::force_write).unwrap_or(0);
        hosted
            .write_completed
            .wait_until(|| hosted.durable_write.get() >= write || hosted.is_closed.get())
            .await;
    }
}

/// Writes one batch. If the operator has unset the group's dead-letter topic, archives the records without a
/// copy.
async fn write_batch<H: ShareHost>(
    host: &Rc<H>,
    hosted: &HostedSharePartition<H::Disk>,
) -> Result<Progress, DeadLetterError> {
    let Some((due, config)) =
        hosted.inspect(|core| (core.dead_letters().collect::<Vec<_>>(), core.config().clone()))
    else {
        return Ok(Progress::Archived);
    };
    let archive_below = |end: i64| {
        let ranges =
            due.iter().map(|(range, ..)| range.start..range.end.min(end)).filter(|range| !range.is_empty());
        hosted.update(&**host, |core: &mut SharePartition| ranges.for_each(|range| core.archive(range)));
    };
    let Some(name) = config.dead_letter_topic.clone() else {
        archive_below(i64::MAX);
        return Ok(Progress::Archived);
    };
    authorize(&**host, &config, hosted.log.topic(), &name)?;
    host.prepare_dead_letter_topic(&name).await?;
    let (target, mut max_bytes) = find_target(&**host, &name, hosted.log.id())?;
    loop {
        let budget = &host.share_partitions().dead_letter_budget;
        let build_permit = budget.acquire(2 * READ_BYTES).await;
        let letters = read_source_records(&**host, hosted, due.clone(), config.clone()).await?;
        let (builder, end) = host.offload(move || letters.build(max_bytes)).await?;
        let (count, bytes) = (builder.record_count(), builder.uncompressed_size());
        // The append may wait for seconds, and needs only the batch.
        let _append_permit = build_permit.shrink_to(bytes);
        if count > 0 {
            match peers::append(host, target, builder.build()?).await {
                Ok(()) => host.share_partitions().dead_letters.add(count as u64),
                Err(_) if host.replicas().planted().has(PlantedBug::ArchivedBeforeDeadLetter) => {}
                // Recompression can enlarge a batch, and its leader may have other limits.
                Err(ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE)
                    if bytes <= max_bytes =>
                {
                    max_bytes = bytes / 8 * 7;
                    continue;
                }
                Err(ErrorCode::INVALID_RECORD) => {
                    return Err(DeadLetterError::InvalidRecords(name));
                }
                Err(code) => return Err(DeadLetterError::Append { topic: name, code }),
            }
        }
        archive_below(end);
        return Ok(if end > due[0].0.start { Progress::Archived } else { Progress::OpenTransaction });
    }
}

async fn read_source_records<H: ShareHost>(
    host: &H,
    hosted: &HostedSharePartition<H::Disk>,
    due: Vec<(Range<i64>, i16, ArchiveCause)>,
    config: ShareConfig,
) -> Result<DeadLetters, DeadLetterError> {
    let offsets = hosted.log.offsets();
    let from = Offset(due[0].0.start).max(offsets.log_start_offset);
    if hosted.log.is_downloading(from) {
        host.timeout(RETRY_BACKOFF_MAX, hosted.log.wait_for_download(from))
            .await
            .ok_or(DeadLetterError::DownloadTimedOut)?;
    }
    let mut read = hosted.log.read(from, offsets.high_watermark, READ_BYTES, true).await?;
    if read.next_offset.0 <= due[0].0.start {
        return Err(DeadLetterError::AboveHighWatermark);
    }
    let aborted = hosted.log.aborted_transactions(from, &mut read).await?;
    let aborted = aborted.iter().map(|transaction| AbortedTransaction {
        producer_id: transaction.producer_id.0,
        first_offset: transaction.first_offset.0,
        ..Default::default()
    });
    Ok(DeadLetters {
        group: hosted.group.to_string(),
        topic: hosted.log.topic().to_string(),
        partition: hosted.log.id().partition.0,
        due,
        read_from: from.0,
        read,
        aborted: AbortedTransactions::new(Some(&aborted.collect::<Vec<_>>())),
        last_stable_offset: offsets.last_stable_offset.0,
        config,
        timestamp_ms: host.wall_clock_ms().0,
    })
}

/// Checks that the principal that configured the dead-letter topic is authorized to copy the records.
fn authorize(
    host: &impl ShareHost,
    config: &ShareConfig,
    source: &str,
    target: &str,
) -> Result<(), DeadLetterError> {
    let image = host.image();
    let (Some(owner), Some(authorizer_config)) = (&config.dead_letter_owner, host.authorizer_config()) else {
        return Ok(());
    };
    let owner = DeadLetterOwner::parse(owner).ok_or(DeadLetterError::InvalidOwner)?;
    let target_exists = image.topic(target).is_some();
    match owner.missing_permission(&image.security().acls, &authorizer_config, source, target, target_exists)
    {
        None => Ok(()),
        Some((operation, topic)) => {
            Err(DeadLetterError::Unauthorized { owner: owner.principal, operation, topic: topic.to_owned() })
        }
    }
}

/// Returns the partition for the dead letters of `source`, and its maximum batch size. The topic must have
/// opted in.
fn find_target(
    host: &impl ShareHost,
    name: &str,
    source: TopicIdPartition,
) -> Result<(TopicIdPartition, usize), DeadLetterError> {
    let image = host.image();
    let topic = image.topic(name).ok_or_else(|| DeadLetterError::UnknownTopic(name.to_owned()))?;
    if image.features().get(SHARE_VERSION).is_none_or(|level| *level < 2) {
        return Err(DeadLetterError::FeatureDisabled);
    } else if !is_true(&topic.configs, DEAD_LETTERS_ENABLED) {
        return Err(DeadLetterError::NotEnabled(name.to_owned()));
    } else if topic.id == source.topic_id {
        return Err(DeadLetterError::Cycle(name.to_owned()));
    }
    let partition = PartitionId(source.partition.0 % topic.partitions.len() as i32);
    Ok((
        TopicIdPartition::new(topic.id, partition),
        host.log_config(&topic.configs).max_message_bytes as usize,
    ))
}
