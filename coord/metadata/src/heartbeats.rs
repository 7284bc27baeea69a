//! Broker sessions and full disks. This state exists only in the memory of the active controller.

use std::collections::{BTreeMap, BTreeSet};

use coord_base::types::BrokerId;
use storage::MonotonicMs;
use uuid::Uuid;

use super::image::MetadataImage;
use super::partition::PartitionImage;

/// The time for which a broker's address must have no listener before the broker counts as down.
/// Clients with default backoff look for the new leader after about 100, 300 and 700 ms.
pub const DOWN_GRACE_MS: i64 = 100;

/// The directories that reject appends because their disk is full, by broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FullDisks(BTreeMap<BrokerId, Vec<Uuid>>);

impl FullDisks {
    /// Replaces the full directories of a broker.
    pub fn set(&mut self, broker: BrokerId, directories: &[Uuid]) {
        match directories {
            [] => self.0.remove(&broker),
            _ => self.0.insert(broker, directories.to_vec()),
        };
    }

    /// Whether the replica on `broker` is on a full disk.
    pub fn contains_replica(&self, state: &PartitionImage, broker: BrokerId) -> bool {
        self.0.get(&broker).is_some_and(|full| full.contains(&state.directory_of(broker)))
    }

    /// The brokers that have a full disk.
    pub fn brokers(&self) -> BTreeSet<BrokerId> {
        self.0.keys().copied().collect()
    }
}

/// The time of the last contact with each broker. A new active controller grants every broker a full session,
/// because it does not know the heartbeats that its predecessor received.
#[derive(Debug, Clone, Default)]
pub struct BrokerSessions {
    started_ms: MonotonicMs,
    last_contact_ms: BTreeMap<BrokerId, MonotonicMs>,
    full_disks: FullDisks,
}

impl BrokerSessions {
    /// Starts all sessions at `now_ms`.
    pub fn new(now_ms: MonotonicMs) -> Self {
        BrokerSessions {
            started_ms: now_ms,
            last_contact_ms: BTreeMap::new(),
            full_disks: FullDisks::default(),
        }
    }

    /// Records the directories that a heartbeat reports as full, unless its broker epoch is stale.
    pub fn set_full_disks(
        &mut self,
        image: &MetadataImage,
        broker: BrokerId,
        broker_epoch: i64,
        full: &[Uuid],
    ) {
        if is_current_epoch(image, broker, broker_epoch) {
            self.full_disks.set(broker, full);
        }
    }

    /// Clears the full disks of brokers without contact for `session_ms`. Otherwise only a heartbeat would
    /// clear them.
    pub fn expire_full_disks(&mut self, session_ms: i64, now_ms: MonotonicMs) {
        self.full_disks.0.retain(|id, _| {
            self.last_contact_ms
                .get(id)
                .is_some_and(|last_contact_ms| now_ms - *last_contact_ms <= session_ms)
        });
    }

    /// The full disks, whose replicas should not lead.
    pub fn full_disks(&self) -> &FullDisks {
        &self.full_disks
    }

    /// The last contact with a broker, or the start of tracking if there was none.
    fn session_start_ms(&self, broker: BrokerId) -> MonotonicMs {
        self.last_contact_ms.get(&broker).copied().unwrap_or(self.started_ms)
    }

    /// Restarts all sessions and clears the full disks, after the controller itself has stalled and missed
    /// heartbeats.
    pub fn reset(&mut self, now_ms: MonotonicMs) {
        *self = BrokerSessions::new(now_ms);
    }

    /// Extends the session of a broker that has registered or sent a heartbeat.
    pub fn touch(&mut self, broker: BrokerId, now_ms: MonotonicMs) {
        self.last_contact_ms.insert(broker, now_ms);
    }

    /// Extends a session on receipt of a heartbeat, unless its broker epoch is stale. Called before the
    /// heartbeat is decided, so that the broker already has a fresh session while its unfencing is being
    /// committed.
    pub fn on_heartbeat(
        &mut self,
        image: &MetadataImage,
        broker: BrokerId,
        broker_epoch: i64,
        now_ms: MonotonicMs,
    ) {
        if is_current_epoch(image, broker, broker_epoch) {
            self.touch(broker, now_ms);
        }
    }

    /// The ids and epochs of the unfenced brokers without contact for `session_ms`
    /// (`broker.session.timeout.ms`), oldest contact first. The caller fences each in a separate decision.
    pub fn expired(
        &self,
        image: &MetadataImage,
        session_ms: i64,
        now_ms: MonotonicMs,
    ) -> Vec<(BrokerId, i64)> {
        let is_expired = |broker| self.session_start_ms(broker) + session_ms < now_ms;
        let mut expired: Vec<(BrokerId, i64)> = image
            .brokers()
            .filter(|broker| !broker.fenced && is_expired(broker.id))
            .map(|broker| (broker.id, broker.broker_epoch))
            .collect();
        expired.sort_by_key(|(broker, _)| self.session_start_ms(*broker));
        expired
    }

    /// The unfenced brokers whose address has had no listener since the time in `down_since`, and that have
    /// made no contact since. Their process has exited, so they are fenced without waiting for the session
    /// timeout.
    pub fn exited(
        &self,
        image: &MetadataImage,
        down_since: &[(BrokerId, MonotonicMs)],
        now_ms: MonotonicMs,
    ) -> Vec<(BrokerId, i64)> {
        let mut exited = Vec::new();
        for (broker, since_ms) in down_since {
            let has_contact =
                self.last_contact_ms.get(broker).is_some_and(|contact_ms| contact_ms > since_ms);
            let registration = image.broker(*broker).filter(|registration| !registration.fenced);
            if let Some(registration) = registration
                && !has_contact
                && *since_ms + DOWN_GRACE_MS <= now_ms
            {
                exited.push((*broker, registration.broker_epoch));
            }
        }
        exited
    }
}

fn is_current_epoch(image: &MetadataImage, broker: BrokerId, broker_epoch: i64) -> bool {
    image.broker(broker).is_some_and(|registered| registered.broker_epoch == broker_epoch)
}
