//! The journal's two loops: one writes commits and confirms them in order, and the other prepares files.

use super::{
    config::{Durability, JournalConfig},
    entry::{Commit, CommitSeq, JournalEvent},
    handle::{Inner, UnsyncedFile},
    maintenance,
    pipeline::{COMMITS_IN_FLIGHT_MAX, Pipeline},
    ring::{MaintenanceTask, RingFile},
};
use crate::{
    disk::{Disk, DiskFile, DiskResult},
    error::{DiskError, JournalError, StorageError},
};
use futures::{
    StreamExt,
    future::{Either, select},
    stream::FuturesOrdered,
};
use std::{pin::pin, rc::Rc};

const LOGGER: &str = "storage::journal::writer";

/// Writes commits until the journal is closed or fails.
pub(super) async fn write_loop<D: Disk>(inner: &Rc<Inner<D>>) -> Result<(), StorageError> {
    let mut pipeline = Pipeline::new(&inner.config.pipelining);
    loop {
        if let Some(reason) = inner.progress.close_reason() {
            return exit_result(reason);
        }
        let Some(commit) = start_next(inner, Durability::Write) else {
            inner.writer_signal.wait().await;
            continue;
        };
        if let Err(error) = write(inner, &mut pipeline, commit).await {
            return exit_result(inner.fail(error));
        }
    }
}

fn exit_result(reason: JournalError) -> Result<(), StorageError> {
    match reason {
        JournalError::Closed => Ok(()),
        reason => Err(reason.into()),
    }
}

/// A commit that has started, and its file.
type StartedCommit<D> = (Commit, Rc<RingFile<<D as Disk>::File>>);

/// Starts the oldest sealed commit, or else the open one, unless it is held or its durability is below
/// `min_durability`.
fn start_next<D: Disk>(inner: &Inner<D>, min_durability: Durability) -> Option<StartedCommit<D>> {
    let mut state = inner.state.borrow_mut();
    if state.sealed.is_empty() && state.open.as_ref().is_some_and(|open| open.durability >= min_durability) {
        inner.seal(&mut state);
    }
    let held = state.held.first_key_value().map(|(seq, _)| *seq);
    let mut sealed = state
        .sealed
        .pop_front_if(|queued| held != Some(queued.seq) && queued.durability >= min_durability)?;
    sealed.finish(inner.identity, state.released, state.synced);
    state.recorded_released = state.released;
    drop(state);
    let commit = Commit {
        seq: sealed.seq,
        file_seq: sealed.file.seq,
        position: sealed.pos as u32,
        buffer: sealed.buffer.freeze(),
        packed: sealed.packed,
        bytes: sealed.bytes,
        started: inner.disk.elapsed(),
        durability: sealed.durability,
    };
    inner.notify(JournalEvent::Started(commit.clone()));
    Some((commit, sealed.file))
}

/// Writes a commit with its requested durability, and confirms it.
async fn write<D: Disk>(
    inner: &Inner<D>,
    pipeline: &mut Pipeline,
    (commit, file): StartedCommit<D>,
) -> DiskResult<()> {
    let Commit { seq, bytes, durability, .. } = commit;
    if durability == Durability::Sync && inner.state.borrow().synced.next() == seq {
        if pipeline.stagger(bytes).is_some() {
            return write_pipelined(inner, pipeline, (commit, file)).await;
        }
        inner.confirm_synced(pipeline, write_through::<D>((commit, file)).await?);
        return Ok(());
    }
    file.plain.write_at(commit.position.into(), &commit.buffer, bytes).await?;
    mark_written(inner, seq, bytes, |state| {
        match state.unsynced.iter_mut().find(|unsynced| unsynced.seq == file.seq) {
            Some(unsynced) => unsynced.last = seq,
            None => state.unsynced.push(UnsyncedFile { seq: file.seq, file: file.plain.clone(), last: seq }),
        }
    });
    if durability == Durability::Sync {
        // An O_DSYNC write would not cover earlier unsynced commits, and recovery stops at the first missing
        // commit.
        sync_written(inner).await?;
    }
    inner.confirm(commit);
    Ok(())
}

async fn write_through<D: Disk>((commit, file): StartedCommit<D>) -> DiskResult<Commit> {
    file.write_through.write_at(commit.position.into(), &commit.buffer, commit.bytes).await.map(|()| commit)
}

/// Writes synced commits until none is in flight. They may reach the disk in any order, but are confirmed in
/// sequence.
async fn write_pipelined<D: Disk>(
    inner: &Inner<D>,
    pipeline: &mut Pipeline,
    first: StartedCommit<D>,
) -> DiskResult<()> {
    let (mut in_flight, mut next, mut next_due) = (FuturesOrdered::new(), Some(first), None);
    loop {
        if let Some((commit, file)) = next.take() {
            next_due = pipeline.stagger(commit.bytes).map(|stagger| commit.started + stagger);
            in_flight.push_back(write_through::<D>((commit, file)));
        }
        match select(in_flight.next(), pin!(inner.writer_signal.wait())).await {
            Either::Left((None, _)) => return Ok(()),
            Either::Left((Some(commit), _)) => inner.confirm_synced(pipeline, commit?),
            Either::Right(_) => {}
        }
        if in_flight.len() < COMMITS_IN_FLIGHT_MAX
            && inner.progress.close_reason().is_none()
            && next_due.is_some_and(|due| inner.disk.elapsed() >= due)
        {
            next = start_next(inner, Durability::Sync);
        }
    }
}

fn mark_written<D: Disk>(
    inner: &Inner<D>,
    seq: CommitSeq,
    bytes: usize,
    update: impl FnOnce(&mut super::handle::State<D::File>),
) {
    let state = &mut *inner.state.borrow_mut();
    assert_eq!(seq, state.written.next(), "commits are marked as written in order");
    state.written = seq;
    state.written_bytes += bytes as u64;
    update(state);
}

impl<D: Disk> Inner<D> {
    /// Confirms a commit that was written with O_DSYNC.
    fn confirm_synced(&self, pipeline: &mut Pipeline, commit: Commit) {
        let Commit { seq, bytes, started, .. } = commit;
        mark_written(self, seq, bytes, |state| {
            assert_eq!(seq, state.synced.next(), "all earlier commits are synced");
            state.synced = seq;
            pipeline.record_commit(bytes, self.disk.elapsed() - started, state.next_seq > seq.next());
        });
        self.confirm(commit);
    }

    fn confirm(&self, commit: Commit) {
        // Nothing may be confirmed after a concurrent failure of the maintenance loop or `sync_now`.
        if self.progress.close_reason().is_none() {
            let seq = commit.seq;
            self.notify(JournalEvent::Done(commit));
            self.progress.advance(seq);
        }
        self.maintainer_signal.set();
    }
}

/// Syncs every commit that was written before the call.
pub(super) async fn sync_written<D: Disk>(inner: &Inner<D>) -> DiskResult<()> {
    let (target, files) = {
        let state = inner.state.borrow();
        let files: Vec<_> = state.unsynced.iter().map(|unsynced| unsynced.file.clone()).collect();
        (state.written, files)
    };
    for file in files {
        file.sync_data().await?;
    }
    let state = &mut *inner.state.borrow_mut();
    state.synced = state.synced.max(target);
    state.unsynced.retain(|unsynced| unsynced.last > target);
    Ok(())
}

/// Creates and recycles files until the journal is closed or fails.
pub(super) async fn maintenance_loop<D: Disk>(inner: &Rc<Inner<D>>) -> Result<(), StorageError> {
    loop {
        if let Some(reason) = inner.progress.close_reason() {
            return exit_result(reason);
        }
        let task = inner.state.borrow_mut().ring.next_task(&inner.config);
        let Some(task) = task else {
            inner.maintainer_signal.wait().await;
            continue;
        };
        if let Err(error) = run_task(inner, task).await {
            return exit_result(inner.fail(error));
        }
    }
}

async fn run_task<D: Disk>(inner: &Inner<D>, task: MaintenanceTask<D::File>) -> DiskResult<()> {
    let released = inner.state.borrow().released;
    let config = &inner.config;
    let (outcome, retired) = match task {
        MaintenanceTask::Recycle(mut retired, seq) => {
            let recycled = maintenance::recycle(inner, config, &mut retired, seq, released).await;
            (recycled, Some(retired))
        }
        MaintenanceTask::Oversize(mut replaced, seq, file_bytes) => {
            let config = JournalConfig { file_bytes, ..config.clone() };
            match maintenance::recycle(inner, &config, &mut replaced, seq, released).await {
                Err(error) if error.is_out_of_space() && replaced.replacement.is_none() => {
                    tracing::warn!(target: LOGGER, %error, file_bytes, "no space for a journal file that can hold a large batch");
                    inner.state.borrow_mut().ring.on_oversize_failed(replaced);
                    inner.notify(JournalEvent::FileReady);
                    return Ok(());
                }
                outcome => (outcome, Some(replaced)),
            }
        }
        MaintenanceTask::Create(seq) => (maintenance::create(inner, config, seq, released).await, None),
    };
    match outcome {
        Ok(file) => {
            inner.state.borrow_mut().ring.on_prepared(file, retired.is_some());
            inner.notify(JournalEvent::FileReady);
        }
        Err(error) if error.is_out_of_space() => {
            if inner.state.borrow_mut().ring.on_out_of_space(retired) {
                tracing::warn!(target: LOGGER, %error, "no space for another journal file; the journal cannot grow until space is freed");
            }
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Recycles the released files, and creates files until the ring has `initial_files` and at least one is
/// ready. A full disk stops it early, which is an error only if no file is ready.
pub(super) async fn prepare_initial_files<D: Disk>(inner: &Rc<Inner<D>>) -> Result<(), DiskError> {
    loop {
        let task = {
            let ring = &mut inner.state.borrow_mut().ring;
            let has_enough = ring.file_count() >= inner.config.initial_files && ring.ready_files() > 0;
            match ring.next_recycle_task(&inner.config) {
                Some(recycle) => recycle,
                None if has_enough || ring.is_out_of_space() => break,
                None => MaintenanceTask::Create(ring.start_creating()),
            }
        };
        run_task(inner, task).await?;
    }
    if inner.state.borrow().ring.ready_files() == 0 {
        let full = std::io::ErrorKind::StorageFull.into();
        return Err(DiskError::new("create a journal file in", &inner.dir, full));
    }
    Ok(())
}
