//! State shared between the shards and the HTTP layer, which hosts the schema registry.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use broker_engine::mirror::sync::{SchemaJob, SchemaOutcome};
use broker_engine::rejections::AppendFailure;
use broker_engine::schemas::SchemaLeader;
use broker_runtime::RecentMap;
use bytes::Bytes;
use coord::config::SchemaValidation;
use protocol::records::{Part, SchemaId};
use rustls::ServerConfig;
use storage::{MonotonicMs, TopicIdPartition};
use tokio::sync::{mpsc, oneshot};
use uuid::Uuid;

use crate::security::Session;
use crate::security::tls::ListenerTls;

/// A request to the registry's REST API, received over a Kafka connection.
pub struct RegistryCall {
    pub session: Arc<Session>,
    /// The HTTP method.
    pub method: String,
    /// The path and the query.
    pub target: String,
    pub body: Bytes,
}

/// A produced batch whose schemas need checking.
pub struct BatchCheck {
    pub topic: Arc<str>,
    /// The topic's validation settings.
    pub validation: SchemaValidation,
    /// The batch, which is well-formed.
    pub records: Bytes,
}

/// Work for the registry. The memory budgets of connections bound the queue.
pub enum RegistryJob {
    /// Returns an HTTP status and a body.
    Call(RegistryCall, oneshot::Sender<(u16, Bytes)>),
    /// Returns whether the batch may be appended.
    Check(BatchCheck, oneshot::Sender<Result<(), AppendFailure>>),
    /// Changes the registry for a mirror.
    Mirror(SchemaJob, oneshot::Sender<Result<SchemaOutcome, String>>),
}

pub type RegistryJobs = mpsc::UnboundedReceiver<RegistryJob>;

/// The state shared by all shards and HTTP threads.
pub struct HttpShared {
    /// The limits that the registry and the proxy share with the Kafka listeners.
    pub per_ip: std::sync::OnceLock<Arc<crate::net::per_ip::PerIpLimits>>,
    /// Returns the used bytes of the HTTP memory budget. The caches shrink by that amount.
    pub memory_bytes: std::sync::OnceLock<fn() -> usize>,
    /// The index of the listener whose TLS configuration and users also apply to the HTTP ports.
    pub listener: usize,
    tls: Mutex<Option<Arc<ServerConfig>>>,
    policy_version: AtomicU64,
    jobs: mpsc::UnboundedSender<RegistryJob>,
}

impl HttpShared {
    /// `listener_tls` is indexed by listener.
    pub fn new(listener: usize, listener_tls: &[Option<ListenerTls>]) -> (Arc<HttpShared>, RegistryJobs) {
        let (jobs, receiver) = mpsc::unbounded_channel();
        let tls = Mutex::new(listener_tls[listener].as_ref().map(|tls| Arc::clone(&tls.config)));
        (
            Arc::new(HttpShared {
                per_ip: Default::default(),
                memory_bytes: Default::default(),
                listener,
                tls,
                policy_version: AtomicU64::new(0),
                jobs,
            }),
            receiver,
        )
    }

    /// The current TLS configuration, if the listener has TLS.
    pub fn tls(&self) -> Option<Arc<ServerConfig>> {
        self.tls.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets the certificates of the HTTP ports.
    pub fn set_tls(&self, tls: &ListenerTls) {
        *self.tls.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::clone(&tls.config));
    }

    /// Changes whenever users, ACLs, quotas or settings may have changed.
    pub fn policy_version(&self) -> u64 {
        self.policy_version.load(Ordering::Acquire)
    }

    pub(crate) fn policy_changed(&self) {
        self.policy_version.fetch_add(1, Ordering::Release);
    }

    /// Queues a job. The returned receiver yields an error if the registry's thread has exited.
    pub fn submit<R>(&self, job: impl FnOnce(oneshot::Sender<R>) -> RegistryJob) -> oneshot::Receiver<R> {
        let (sender, receiver) = oneshot::channel();
        drop(self.jobs.send(job(sender)));
        receiver
    }
}

type CheckedId = (Uuid, SchemaValidation, (Part, SchemaId));
/// A partition and a producer id.
pub(crate) type ProducerKey = (TopicIdPartition, i64);

/// A shard's state for the schema registry and schema validation.
#[derive(Default)]
pub struct ShardSchemas {
    /// The writer of the schema log.
    pub leader: SchemaLeader,
    /// The schema ids that each topic has accepted recently, with the expiry time of each entry.
    pub(crate) accepted: RefCell<RecentMap<CheckedId, MonotonicMs>>,
    /// For each partition and producer with batches that wait for schema validation, a channel that closes
    /// once the append of the last batch has started.
    pub(crate) waiting: RefCell<HashMap<ProducerKey, oneshot::Receiver<()>>>,
}
