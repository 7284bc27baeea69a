//! Quota enforcement. Instead of muting a connection as Kafka does, it delays the user's later requests of
//! the same traffic class.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use broker_engine::controller::CONTROLLER_SHARD;
use broker_runtime::RecentMap;
use broker_runtime::mesh::MeshHandle;
use broker_server::access::quotas;
use broker_server::shard::Shard;
use coord::security::quotas::QuotaKey;
use futures::future::{LocalBoxFuture, poll_fn};
use hyper::header;

use super::caller::{Caller, Port};
use crate::http::{Reply, Response};

/// A request that would wait longer gets status 429.
pub const THROTTLE_WAIT_MAX: Duration = Duration::from_secs(5);

fn retry_seconds(wait: Duration) -> u64 {
    wait.as_secs() + 1
}

/// The message for a caller that is throttled for `wait`.
pub fn quota_exceeded(wait: Duration) -> String {
    format!("a quota is exceeded; retry in {} s", retry_seconds(wait))
}

fn with_retry_after(response: Response, wait: Duration) -> Response {
    response.with_header(header::RETRY_AFTER, &retry_seconds(wait).to_string())
}

/// Delays the requests of callers who exceed a quota.
pub struct Throttles {
    shards: MeshHandle<Shard>,
    until: Mutex<RecentMap<Key, Option<Instant>>>,
}

/// The key includes the user's quota values, so that changing a quota ends the throttling.
type Key = (Port, super::TrafficClass, String, [Option<u64>; 4]);

fn key(caller: &Caller) -> Option<Key> {
    let (configured, user) = (&caller.policy.as_ref()?.security.quotas, &caller.session.principal);
    (!configured.is_empty()).then(|| {
        let keys = [
            QuotaKey::ProducerByteRate,
            QuotaKey::ConsumerByteRate,
            QuotaKey::RequestPercentage,
            QuotaKey::ControllerMutationRate,
        ];
        let quotas = keys.map(|key| {
            Some(configured.find(configured.quota_user(user), caller.port.client_id(), key)?.1.to_bits())
        });
        (caller.port, caller.traffic, user.to_string(), quotas)
    })
}

impl Throttles {
    pub(crate) fn new(shards: MeshHandle<Shard>) -> Throttles {
        Throttles { shards, until: Mutex::default() }
    }

    /// Records the throttle time of a response.
    pub fn record(&self, caller: &Caller, time_ms: i64) {
        if time_ms > 0
            && let Some(key) = key(caller)
        {
            let mut deadlines = self.until.lock().expect("a panic ends the process");
            let until = deadlines.get_or_default(&key);
            *until = Some(Instant::now() + Duration::from_millis(time_ms.unsigned_abs())).max(*until);
        }
    }

    /// How long the caller is still throttled.
    pub fn remaining(&self, caller: &Caller) -> Option<Duration> {
        let key = key(caller)?;
        self.until
            .lock()
            .expect("a panic ends the process")
            .get(&key)?
            .as_ref()?
            .checked_duration_since(Instant::now())
    }

    /// Runs a handler when its caller is no longer throttled, and charges its time to `request_percentage`.
    pub async fn run(&self, caller: &Caller, handler: LocalBoxFuture<'_, Reply>) -> Reply {
        if key(caller).is_none() {
            return handler.await;
        }
        Box::pin(self.run_with_quotas(caller, handler)).await
    }

    async fn run_with_quotas(&self, caller: &Caller, mut handler: LocalBoxFuture<'_, Reply>) -> Reply {
        let arrived = Instant::now();
        while let Some(wait) = self.remaining(caller) {
            if arrived.elapsed() + wait > THROTTLE_WAIT_MAX {
                return with_retry_after(Response::error(429, quota_exceeded(wait)), wait).into();
            }
            tokio::time::sleep(wait).await;
        }
        let mut busy = Duration::ZERO;
        let timed = poll_fn(|context| {
            let (started, polled) = (Instant::now(), handler.as_mut().poll(context));
            busy += started.elapsed();
            polled
        });
        let mut reply = timed.await;
        self.charge(caller, busy).await;
        if let Some(wait) = self.remaining(caller).filter(|_| reply.response.status == 429) {
            reply.response = with_retry_after(reply.response, wait);
        }
        reply
    }

    async fn charge(&self, caller: &Caller, busy: Duration) {
        let (key, client_id, session) =
            (QuotaKey::RequestPercentage, caller.port.client_id(), caller.session.clone());
        let configured = caller.policy.as_ref().map(|policy| &policy.security.quotas);
        if configured
            .and_then(|configured| configured.find(configured.quota_user(&session.principal), client_id, key))
            .is_some()
        {
            let percent = busy.as_secs_f64() * 100.0;
            let charged = self.shards.call(CONTROLLER_SHARD, move |shard| {
                std::future::ready(quotas::charge(shard, &session, client_id, key, percent))
            });
            self.record(caller, charged.await);
        }
    }
}
