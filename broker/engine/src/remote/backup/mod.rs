//! Restore points, restores and clones. The active controller drives them by sending
//! [steps](coord::remote::Step) to every shard.
//!
//! | on the controller | on each shard |
//! |---|---|
//! | `scheduler`: starts due work; `steps`: sends steps | `steps`: executes steps |
//! | `round`: creates and expires restore points | `cuts`: records end offsets; `packer`: uploads packs |
//! | `restore`: takes ownership and restores metadata | `fill`: restores logs |
//! | `lease`: renews the backup lease; `takeover`: transfers ownership | |
//! | `topic`: restores one topic; `tail`: converts packs to chunks | `tail`: aborts open transactions |
//! | `clone`: creates a clone | `clone`: uploads the source's tail |
//!
//! On any broker, `points` lists and selects restore points, and `verify` verifies them. A partition's leader
//! also uses `tail` when it rebuilds its manifest.

mod clone;
pub(crate) mod cuts;
mod fill;
pub(super) mod lease;
mod packer;
pub(crate) mod points;
mod restore;
mod round;
pub(super) mod scheduler;
pub(crate) mod steps;
pub(crate) mod tail;
mod takeover;
mod topic;
pub(super) mod verify;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

pub use clone::clone_topic;
use coord::remote::Report;
pub use points::{ChosenPoint, ListedPoint, Selector, list_points};
use protocol::ErrorCode;
pub use restore::{RestoreOptions, RestorePlan, progress, restore};
use storage::disk::Disk;
pub use takeover::{ReclaimPlan, reclaim};
pub use topic::{RestoredTopic, TopicRestoreOptions, restore_topic};
pub use verify::{Finding, Verification, verify_point};

use super::jobs::Jobs;
use super::state::TieringError;
use crate::controller::ControllerError;

/// Why an operator's request has failed.
#[derive(Debug, Clone)]
pub struct BackupError(pub ErrorCode, pub String);

impl BackupError {
    pub(super) fn invalid(text: impl Into<String>) -> Self {
        BackupError(ErrorCode::INVALID_REQUEST, text.into())
    }
}

impl From<ControllerError> for BackupError {
    fn from(error: ControllerError) -> Self {
        BackupError(error.code(), error.to_string())
    }
}

impl From<storage::remote::RemoteError> for BackupError {
    fn from(error: storage::remote::RemoteError) -> Self {
        TieringError::from(error).into()
    }
}

impl From<TieringError> for BackupError {
    fn from(error: TieringError) -> Self {
        use storage::remote::RemoteError::{NoBucket, NoKey, Outdated, Superseded, WrongBucket};
        let code = match &error {
            TieringError::Bucket(NoBucket | NoKey(_) | Outdated(_) | Superseded(_) | WrongBucket(_))
            | TieringError::NotShared(_) => ErrorCode::INVALID_CONFIG,
            TieringError::Catalog(code) => *code,
            TieringError::Controller(error) => error.code(),
            _ => ErrorCode::KAFKA_STORAGE_ERROR,
        };
        BackupError(code, error.to_string())
    }
}

/// One shard's backup and restore state.
pub(super) struct State<D: Disk> {
    round: RefCell<Option<cuts::Round<D>>>,
    chain: RefCell<packer::PackChain<D>>,
    /// The latest job that uploads a pack or restores logs.
    job: RefCell<Option<steps::Job>>,
    /// The written and total bytes of the log restore in progress.
    restored_bytes: Cell<(u64, u64)>,
    /// On the controller: the progress of a restore.
    progress: RefCell<Report>,
    /// On the controller: held while a restore starts, the backup is reclaimed, or a restore point is
    /// written.
    start_lock: tokio::sync::Mutex<()>,
    /// On the controller: when it last searched for unknown topics.
    last_unknown_topic_search_ms: Cell<Option<storage::MonotonicMs>>,
    /// On the controller: the term and owner id of the last lease renewal. Cleared if the cluster turns out
    /// to be outdated or superseded.
    held_lease: Cell<Option<(u64, u64)>>,
    /// On the controller: damaged packs, which new restore points must not reference.
    damaged_packs: RefCell<BTreeSet<storage::remote::PackId>>,
    verifications: Jobs<Verification>,
    topic_restores: Jobs<RestoredTopic>,
}

impl<D: Disk> Default for State<D> {
    fn default() -> Self {
        State {
            round: RefCell::default(),
            chain: RefCell::default(),
            job: RefCell::default(),
            restored_bytes: Cell::default(),
            progress: RefCell::default(),
            start_lock: Default::default(),
            last_unknown_topic_search_ms: Cell::default(),
            held_lease: Cell::default(),
            damaged_packs: RefCell::default(),
            verifications: Jobs::default(),
            topic_restores: Jobs::default(),
        }
    }
}
