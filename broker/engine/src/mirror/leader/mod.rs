//! The work of a shard for the mirrored partitions that it leads.
//!
//! - `supervisor`: derives each partition's activity from the metadata, and starts and cancels its tasks;
//! - `partition`: a led partition's progress; `reports`: the queue of reports to the controller;
//! - `link`: assigns a mirror's partitions to fetchers, and follows the source's log start offsets;
//! - `fetcher`: fetches from one source broker; `verify`: checks that a log is a prefix of the source's;
//!   `append`: appends what was fetched;
//! - `stop`: ends the open transactions before a topic becomes writable.
//!
//! Tasks learn of metadata changes late, so every append first checks the image.

mod append;
mod fetcher;
mod link;
mod partition;
mod reports;
mod stop;
mod supervisor;
mod verify;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::rc::Rc;

use coord::mirror::PartitionStatus;
use futures::FutureExt;
use storage::WakeSignal;

pub(super) use self::partition::{lacks_records, may_be_compacted};
pub(super) use self::stop::followers_may_have_tail;
use super::MirrorHost;
use super::task::Task;

/// One shard's led partitions.
pub struct State<H> {
    is_running: Cell<bool>,
    metadata_changed: WakeSignal,
    mirrors: RefCell<BTreeMap<String, supervisor::LedMirror>>,
    reports: reports::Queue,
    /// The bytes that all fetchers have requested or not yet appended.
    fetch_bytes: Rc<Cell<usize>>,
    host: PhantomData<fn(&H)>,
}

impl<H> Default for State<H> {
    fn default() -> Self {
        State {
            is_running: Cell::new(false),
            metadata_changed: WakeSignal::default(),
            mirrors: RefCell::default(),
            reports: reports::Queue::default(),
            fetch_bytes: Rc::default(),
            host: PhantomData,
        }
    }
}

/// The figures of one mirrored topic on this shard.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct MirrorMetrics {
    pub mirror: String,
    pub topic: String,
    pub lag_records: u64,
    pub copied_bytes: u64,
    pub copied_records: u64,
    /// The longest time since a partition that should be copied was in touch with its source leader.
    pub seconds_since_contact: f64,
}

pub fn on_metadata_changed<H: MirrorHost>(host: &Rc<H>) {
    let state = &host.mirrors().leader;
    if state.is_running.get() {
        state.metadata_changed.wake();
    } else if !host.image().mirrors().is_empty() {
        state.is_running.set(true);
        host.spawn(supervisor::run(Rc::clone(host)).boxed_local());
    }
}

/// The progress of the mirror's partitions that this shard leads.
pub fn status<H: MirrorHost>(host: &H, mirror: &str) -> Vec<PartitionStatus> {
    let mirrors = host.mirrors().leader.mirrors.borrow();
    let partitions = mirrors.get(mirror).into_iter().flat_map(|mirror| mirror.partitions());
    partitions.filter_map(|partition| partition.status(host)).collect()
}

pub fn metrics<H: MirrorHost>(host: &H) -> Vec<MirrorMetrics> {
    let (mut all, now_ms) = (Vec::<MirrorMetrics>::new(), host.now_ms());
    for (name, mirror) in host.mirrors().leader.mirrors.borrow().iter() {
        // The partitions of a topic are adjacent.
        for partition in mirror.partitions() {
            let topic = &partition.topic;
            if all.last().is_none_or(|last| last.mirror != *name || last.topic != topic.name) {
                all.push(MirrorMetrics {
                    mirror: name.clone(),
                    topic: topic.name.clone(),
                    copied_bytes: topic.copied_bytes.get(),
                    copied_records: topic.copied_records.get(),
                    ..MirrorMetrics::default()
                });
            }
            let (Some(metrics), Some(status)) = (all.last_mut(), partition.status(host)) else { continue };
            let lag = status.source_end.map_or(0, |end| end - status.high_watermark);
            metrics.lag_records = metrics.lag_records.saturating_add(u64::try_from(lag).unwrap_or(0));
            let silence_ms = partition.contact_ms.get().map_or(0, |contact_ms| now_ms - contact_ms);
            metrics.seconds_since_contact = metrics.seconds_since_contact.max(silence_ms as f64 / 1000.0);
        }
    }
    all
}

/// `ticks` in milliseconds.
fn ticks_ms(host: &impl MirrorHost, ticks: i64) -> i64 {
    host.mirrors().tick.as_millis() as i64 * ticks
}
