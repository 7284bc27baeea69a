//! What a connection has done, for DescribeConnections. It moves between shards with the connection.
//!
//! Recording reads no clock, and allocates only for a new client id or topic.

use std::time::Instant;

use rustls::CipherSuite;
use uuid::Uuid;

/// A longer client id is truncated.
pub const CLIENT_ID_BYTES_MAX: usize = 256;
/// The number of topics that are tracked per connection. One that is produced and consumed counts twice.
const TOPICS_MAX: usize = 256;
/// A topic is in use for this long after its last request.
const TOPIC_EXPIRY_S: u32 = 600;

/// How a connection uses a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TopicUse {
    Produce,
    Consume,
}

#[derive(Debug, Clone)]
struct UsedTopic {
    id: Uuid,
    usage: TopicUse,
    /// In seconds since the connection was accepted.
    last_used_s: u32,
}

/// The counters, client id and recent topics of one connection.
#[derive(Debug, Clone)]
pub struct Activity {
    pub accepted_at: Instant,
    /// `accepted_at` before the first request.
    pub last_request_at: Instant,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    /// The sum of all pauses, including the rest of the current one.
    pub throttled_ms: u64,
    /// Set once the TLS handshake has completed.
    pub tls_cipher: Option<CipherSuite>,
    /// That of the last request. Truncation may leave invalid UTF-8.
    pub client_id: Vec<u8>,
    /// Sorted by id and usage. Expired entries stay until the list is full.
    topics: Vec<UsedTopic>,
    /// When a topic last did not fit into `topics`, in seconds since the connection was accepted.
    last_overflow_s: Option<u32>,
}

impl Activity {
    pub(super) fn new(now: Instant) -> Activity {
        Activity {
            accepted_at: now,
            last_request_at: now,
            received_bytes: 0,
            sent_bytes: 0,
            throttled_ms: 0,
            tls_cipher: None,
            client_id: Vec::new(),
            topics: Vec::new(),
            last_overflow_s: None,
        }
    }

    pub(super) fn record_client_id(&mut self, client_id: &str) {
        let client_id = &client_id.as_bytes()[..client_id.len().min(CLIENT_ID_BYTES_MAX)];
        if self.client_id != client_id {
            self.client_id = client_id.to_vec();
        }
    }

    /// Records that the last request uses a topic.
    pub(super) fn record_topic(&mut self, id: Uuid, usage: TopicUse) {
        let now_s = self.age_s(self.last_request_at);
        match self.find_topic(id, usage) {
            Ok(index) => self.topics[index].last_used_s = now_s,
            // Nothing more can expire within the same second.
            Err(_) if self.topics.len() == TOPICS_MAX && self.last_overflow_s == Some(now_s) => {}
            Err(_) => self.add_topic(UsedTopic { id, usage, last_used_s: now_s }),
        }
    }

    #[cold]
    fn add_topic(&mut self, topic: UsedTopic) {
        if self.topics.len() == TOPICS_MAX {
            self.topics.retain(|known| is_recent(known.last_used_s, topic.last_used_s));
        }
        match self.find_topic(topic.id, topic.usage) {
            Err(index) if self.topics.len() < TOPICS_MAX => self.topics.insert(index, topic),
            _ => self.last_overflow_s = Some(topic.last_used_s),
        }
    }

    fn find_topic(&self, id: Uuid, usage: TopicUse) -> Result<usize, usize> {
        self.topics.binary_search_by_key(&(id.as_u128(), usage), |topic| (topic.id.as_u128(), topic.usage))
    }

    /// The tracked topics that are in use.
    pub fn topics(&self, now: Instant) -> impl Iterator<Item = (Uuid, TopicUse)> {
        let now_s = self.age_s(now);
        let recent = self.topics.iter().filter(move |topic| is_recent(topic.last_used_s, now_s));
        recent.map(|topic| (topic.id, topic.usage))
    }

    /// Whether topics are in use that [`Activity::topics`] omits.
    pub fn has_untracked_topics(&self, now: Instant) -> bool {
        self.last_overflow_s.is_some_and(|overflow_s| is_recent(overflow_s, self.age_s(now)))
    }

    fn age_s(&self, now: Instant) -> u32 {
        u32::try_from(now.saturating_duration_since(self.accepted_at).as_secs()).unwrap_or(u32::MAX)
    }
}

fn is_recent(then_s: u32, now_s: u32) -> bool {
    now_s.saturating_sub(then_s) < TOPIC_EXPIRY_S
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_client_id_is_truncated() {
        let mut activity = Activity::new(Instant::now());
        activity.record_client_id(&"€".repeat(1000));
        assert_eq!(activity.client_id.len(), CLIENT_ID_BYTES_MAX);
    }

    #[test]
    fn topics_are_bounded_and_expired_ones_make_room() {
        let start = Instant::now();
        let mut activity = Activity::new(start);
        for id in (0..1000).rev() {
            activity.record_topic(Uuid::from_u128(id), TopicUse::Consume);
        }
        assert_eq!(
            (activity.topics(start).count(), activity.has_untracked_topics(start)),
            (TOPICS_MAX, true)
        );

        let later = start + Duration::from_secs(TOPIC_EXPIRY_S.into());
        assert_eq!(activity.topics(later).count(), 0);
        activity.last_request_at = later;
        let [new, kept] =
            [(Uuid::from_u128(1), TopicUse::Produce), (Uuid::from_u128(999), TopicUse::Consume)];
        for (id, usage) in [kept, new, new] {
            activity.record_topic(id, usage);
        }
        assert_eq!(Vec::from_iter(activity.topics(later)), [new, kept]);
        assert!(!activity.has_untracked_topics(later));
    }
}
