//! Caches the list of topics, so that no shard has to copy it again until the metadata changes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use coord::metadata::TopicImage;

/// How long an unused list is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// All topics, sorted by name.
pub type Topics = Arc<[Arc<TopicImage>]>;

/// The topics at one offset of the metadata log.
#[derive(Debug, Default)]
pub struct TopicCache(Mutex<Option<Entry>>);

#[derive(Debug)]
struct Entry {
    metadata_offset: i64,
    topics: Topics,
    last_used: Instant,
}

impl TopicCache {
    /// The topics, if they were cached at this offset.
    pub fn get(&self, metadata_offset: i64) -> Option<Topics> {
        let mut entry = self.entry();
        let entry = entry.as_mut().filter(|entry| entry.metadata_offset == metadata_offset)?;
        entry.last_used = Instant::now();
        Some(Arc::clone(&entry.topics))
    }

    /// Replaces the cached topics.
    pub fn insert(&self, metadata_offset: i64, topics: &Topics) {
        *self.entry() =
            Some(Entry { metadata_offset, topics: Arc::clone(topics), last_used: Instant::now() });
    }

    /// Frees the list if it has not been used recently.
    pub fn expire(&self) {
        self.entry().take_if(|entry| entry.last_used.elapsed() >= IDLE_TIMEOUT);
    }

    fn entry(&self) -> MutexGuard<'_, Option<Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

type ByName = BTreeMap<Arc<str>, Arc<TopicImage>>;

/// The topics that were looked up by name at one version of the metadata.
#[derive(Debug, Default)]
pub(crate) struct RecentTopics(Mutex<(u64, ByName)>);

impl RecentTopics {
    pub(crate) fn get(&self, version: u64, name: &str) -> Option<Arc<TopicImage>> {
        let (cached_version, topics) = &*self.0.lock().unwrap_or_else(PoisonError::into_inner);
        topics.get(name).filter(|_| *cached_version == version).cloned()
    }

    pub(crate) fn insert(&self, version: u64, topic: &Arc<TopicImage>) {
        let (cached_version, topics) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(cached_version, version) != version {
            topics.clear();
        }
        topics.insert(Arc::clone(&topic.name), Arc::clone(topic));
    }
}
