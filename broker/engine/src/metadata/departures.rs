//! The fenced brokers that Metadata responses still list.
//!
//! librdkafka drops a broker that is no longer listed, and then waits forever for it if it is the cached
//! coordinator of a group (librdkafka issue 5511). A stopping broker first responds with NOT_COORDINATOR. A silent
//! one cannot, so it stays listed for the librdkafka clients that may have cached it.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use coord::metadata::MetadataRecord;
use coord::types::BrokerId;
use storage::MonotonicMs;

/// How long a broker stays listed and keeps responding after it has handed over its leadership.
pub const REDIRECT_PERIOD: Duration = Duration::from_secs(2);

/// When this shard last saw each broker being fenced.
#[derive(Default)]
pub struct Departures(RefCell<BTreeMap<BrokerId, MonotonicMs>>);

impl Departures {
    pub(super) fn on_record_replayed(&self, record: &MetadataRecord, now_ms: impl FnOnce() -> MonotonicMs) {
        if let MetadataRecord::BrokerFencing { broker_id, fenced: true, .. } = record {
            self.0.borrow_mut().insert(*broker_id, now_ms());
        }
    }

    pub fn is_fenced_within(&self, broker: BrokerId, period: Duration, now_ms: MonotonicMs) -> bool {
        self.0.borrow().get(&broker).is_some_and(|fenced_ms| now_ms - *fenced_ms < period.as_millis() as i64)
    }
}
