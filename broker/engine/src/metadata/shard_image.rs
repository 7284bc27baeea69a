//! The metadata image of one shard.

use std::cell::RefCell;
use std::rc::Rc;

use coord::metadata::{MetadataImage, MetadataRecord, ReplayError};

use super::backlog::CommittedChange;
use super::departures::Departures;

/// A copy-on-write metadata image, initially empty.
#[derive(Default)]
pub struct ShardImage {
    image: RefCell<Rc<MetadataImage>>,
    pub departures: Departures,
}

impl ShardImage {
    /// Returns the image. Do not hold it across an `await`: the next change would have to copy it.
    pub fn current(&self) -> Rc<MetadataImage> {
        Rc::clone(&self.image.borrow())
    }

    pub fn replay(&self, record: &MetadataRecord) -> Result<(), ReplayError> {
        Rc::make_mut(&mut self.image.borrow_mut()).replay(record)
    }

    /// See [`MetadataImage::forget_topic`].
    pub(super) fn forget_topic(&self, topic_id: uuid::Uuid) {
        Rc::make_mut(&mut self.image.borrow_mut()).forget_topic(topic_id);
    }

    pub fn replace(&self, image: Rc<MetadataImage>) {
        self.image.replace(image);
    }

    /// Applies a change to the image only. Used while loading, when the shard has no logs yet.
    pub fn apply(&self, committed: CommittedChange) -> Result<(), ReplayError> {
        match committed {
            CommittedChange::Entry(_, records) => records.iter().try_for_each(|record| self.replay(record)),
            CommittedChange::Snapshot(_, mut image) => {
                image.inherit_deletions(&self.current());
                self.replace(Rc::from(image));
                Ok(())
            }
        }
    }
}
