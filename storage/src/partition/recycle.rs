//! Segments made of files that retention has let go of. Writing over old bytes is up to twice as fast as writing into new space, which the file system has to
//! note with each sync.
//!
//! A file stays with its partition, so nobody's records come into another's directory. While it waits it has the name of a deleted file, and a start removes it.
//!
//! Until such a segment is closed, old bytes lie behind its end. They are what producers once sent, and may look like anything, also like the next batch with
//! a right checksum. So the file [`MARK_FILE`] tells recovery not to judge by looks: behind the checkpoint it takes from the last segment only what reaches up to
//! the last large batch that the journal names. All of that was durable before it was named, and what was acknowledged behind it is in the journal itself.

use crate::{
    disk::{DELETED_ENDING, Disk, DiskFile, DiskResult, OpenMode},
    partition::{directory::or_gone, log::LogInner, segment::SegmentMeta},
    store::{
        shared::{Shared, add},
        spares::Spare,
    },
    types::Offset,
};
use std::path::PathBuf;

/// An empty file in the directory of a partition whose last segment may have old bytes behind its end.
pub(crate) const MARK_FILE: &str = "recycled";
/// Files are kept only while so many times `low_space_bytes` are free.
const FREE_SPACE_FACTOR: u64 = 4;

impl<D: Disk> LogInner<D> {
    /// Whether the log will soon need a file like that of this deleted segment, and the volume has room for it.
    pub(crate) fn wants_spare(&self, segment: &SegmentMeta) -> bool {
        self.suits_recycling(segment)
            && self.shared.spares.borrow().is_wanted(self.index)
            && self.shared.reservations.admits_spare(segment.size)
    }

    /// Keeps the file of a segment that is no longer part of the log.
    pub(crate) async fn keep_as_spare(&self, segment: &SegmentMeta) -> DiskResult<()> {
        let Shared { disk, spares, reservations, .. } = &*self.shared;
        let (base_offset, bytes) = (segment.base_offset, segment.size);
        let Some(_claim) = reservations.claim_spare(bytes) else { return Ok(()) };
        match disk.rename(&self.segment_file(base_offset, "log"), &self.spare_file(base_offset)).await {
            Err(error) if error.is_not_found() => Ok(()),
            renamed => renamed.map(|()| spares.borrow_mut().kept(self.index, Spare { base_offset, bytes })),
        }
    }

    /// Gives a spare file the name of the segment that follows `closed`, if there is one; answers whether. Durable after a sync of the directory.
    pub(super) async fn recycle(&self, closed: &SegmentMeta, base_offset: Offset) -> DiskResult<bool> {
        let Shared { disk, spares, now_ms, .. } = &*self.shared;
        if !self.suits_recycling(closed) {
            return Ok(false);
        }
        let spare = spares.borrow_mut().filled(self.index, now_ms.get());
        let Some(spare) = spare.map(|spare| self.spare_file(spare.base_offset)) else { return Ok(false) };
        let renamed: DiskResult<bool> = async {
            // A backup made of hard links must stay as it is.
            if disk.open(&spare, OpenMode::READ).await?.is_shared().await? {
                return Ok(false);
            }
            disk.open(&self.directory().join(MARK_FILE), OpenMode::CREATE).await?.close().await?;
            disk.sync_dir(&self.directory()).await?;
            disk.rename(&spare, &self.segment_file(base_offset, "log")).await.map(|()| true)
        }
        .await;
        match renamed {
            Ok(true) => {
                self.state.borrow_mut().file_recycled();
                add(&self.shared.counters.recycled_segments, 1);
                Ok(true)
            }
            // Its name has said that anybody may remove it.
            Err(error) if error.is_not_found() => Ok(false),
            unused => {
                let given_back = disk.give_back(&spare).await;
                unused.and(given_back).map(|()| false)
            }
        }
    }

    /// Whether a segment is about as large as the log's next one will be, and that is worth the trouble.
    fn suits_recycling(&self, segment: &SegmentMeta) -> bool {
        let config = &self.state.borrow().config;
        let least = self.shared.config.recycle_from_bytes.max(config.segment_bytes / 2);
        self.shared.recycle_ms() > 0
            && !config.cleanup_compact
            && (least..=config.segment_bytes).contains(&segment.size)
    }

    pub(crate) fn spare_file(&self, base_offset: Offset) -> PathBuf {
        self.segment_file(base_offset, &format!("spare{DELETED_ENDING}"))
    }
}

impl<D: Disk> Shared<D> {
    /// How far back it counts that a log has filled segments: not at all while space is short. Milliseconds.
    fn recycle_ms(&self) -> i64 {
        if self.has_plenty_of_space() { self.config.recycle_ms } else { 0 }
    }

    pub(crate) fn has_plenty_of_space(&self) -> bool {
        self.free_bytes.get() / FREE_SPACE_FACTOR >= self.config.low_space_bytes
            && self.switches.low_space.get().is_none()
    }

    /// Removes all spare files at a clean shutdown, including those that were being given back: they hold deleted records.
    pub(crate) async fn remove_spares(&self) -> DiskResult<()> {
        let logs: Vec<_> = self.logs.borrow().iter().flatten().cloned().collect();
        for log in logs.iter().filter(|log| log.state.borrow().deleted_segments > 0) {
            let directory = log.directory();
            let entries = match self.disk.list(&directory).await {
                Err(error) if error.is_not_found() => continue,
                entries => entries?,
            };
            let ending = format!(".spare{DELETED_ENDING}");
            for entry in entries.iter().filter(|entry| entry.name.ends_with(&ending)) {
                or_gone(self.disk.remove(&directory.join(&entry.name)).await)?;
            }
        }
        Ok(())
    }

    /// Gives back the spare files that will not be needed soon.
    pub(crate) async fn expire_spares(&self) -> DiskResult<()> {
        let surplus = self.spares.borrow_mut().expire(self.now_ms.get(), self.recycle_ms());
        let _counted = self.reservations.keep_counting(surplus.iter().map(|(_, file)| file.bytes).sum());
        for (index, file) in surplus {
            // Those of a deleted log go with its directory.
            let Some(log) = self.log(index) else { continue };
            let path = log.spare_file(file.base_offset);
            // Giving back takes seconds, in which producers could run out of space.
            or_gone(match self.has_plenty_of_space() {
                true => self.disk.give_back(&path).await,
                false => self.disk.remove(&path).await,
            })?;
        }
        Ok(())
    }
}
