//! The resources that HTTP clients share, documented in `docs/http-limits.md`.
//!
//! - `tenant`: the users of a resource; `pool`: divides one resource among tenants; `heap`: keeps the process
//!   within `memory`; `workers`: the memory of the worker processes;
//! - `account`: the resources held by the current connection; `connections`: eviction of idle connections.
//!
//! Memory that is kept across an `await`, or that waits for a socket, is charged to [`MEMORY`]. Other memory
//! only needs a limit, because each thread runs one handler at a time.

pub mod account;
pub(crate) mod connections;
mod heap;
mod pool;
mod tenant;
pub(crate) mod workers;

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use broker_runtime::descriptors::ADMIN_RESERVED;
pub use pool::{FairPool, LimitError, Share, Usage};
pub use tenant::Tenant;

const LOGGER: &str = "broker::admin::server";

/// Enough for the largest request body and the largest decoded record.
const MEMORY_BYTES_MIN: usize = 96 << 20;
/// An estimate of the buffers of a connection, which are not charged to [`MEMORY`].
const CONNECTION_BYTES: usize = 64 << 10;
const REGISTRY_BYTES_MAX: u64 = 256 << 20;
/// The connections to the admin port, the registry and the proxy.
const CONNECTIONS_MAX: [usize; 3] = [256, 1536, 1536];
/// The same with few file descriptors. The admin port then uses its reserved ones, and the other two leave
/// Kafka clients a quarter of the smallest budget.
const CONNECTIONS_MIN: [usize; 3] = [ADMIN_RESERVED, 6, 6];

/// The size of this node's copy of the registry.
pub(crate) static REGISTRY_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Bytes of requests, records and responses.
pub static MEMORY: FairPool = FairPool::with_reserve("memory", MEMORY_BYTES_MIN);
/// Requests in progress on the admin port, the registry and the proxy.
pub(crate) static REQUESTS: [FairPool; 3] = [
    FairPool::with_reserve("console-requests", requests_max(CONNECTIONS_MAX[0])),
    FairPool::with_reserve("schema-registry-requests", requests_max(CONNECTIONS_MAX[1])),
    FairPool::with_reserve("http-proxy-requests", requests_max(CONNECTIONS_MAX[2])),
];
/// Connections to the same ports.
pub(crate) static CONNECTIONS: [FairPool; 3] = [
    FairPool::permits("console-connections", CONNECTIONS_MAX[0]),
    FairPool::permits("schema-registry-connections", CONNECTIONS_MAX[1]),
    FairPool::permits("http-proxy-connections", CONNECTIONS_MAX[2]),
];
/// Health checks whose connection is protected from eviction. Further ones still get a response.
pub(crate) static PROBES: FairPool = FairPool::permits("probes", probes_max(CONNECTIONS_MAX[0]));
/// The bytes reserved for the responses of in-flight fetches, divided among the leaders.
pub(crate) static FETCHES: FairPool = FairPool::with_reserve("fetches", MEMORY_BYTES_MIN / 2);
/// The proxy's long polls and event streams.
pub(crate) static READERS: FairPool = FairPool::with_reserve("readers", 512);
/// Credential checks, which share their threads with the logins of Kafka clients.
pub(crate) static LOGINS: FairPool = FairPool::permits("logins", 8);
/// Batches that are being validated.
pub(crate) static VALIDATIONS: FairPool = FairPool::permits("validations", 8);
/// The processes that parse schemas and decode records.
pub(crate) static SCHEMA_WORKERS: FairPool = FairPool::leaving_one("schema-workers", 2);
/// The processes that encode and validate records.
pub(crate) static RECORD_WORKERS: FairPool = FairPool::leaving_one("record-workers", 2);
/// The process for the jobs that exceed the heap limit of the others.
pub(crate) static LARGE_WORKER: FairPool = FairPool::permits("large-worker", 1);

/// All pools that can reject a client.
pub fn pools() -> impl Iterator<Item = &'static FairPool> {
    let others =
        [&MEMORY, &FETCHES, &READERS, &LOGINS, &VALIDATIONS, &SCHEMA_WORKERS, &RECORD_WORKERS, &LARGE_WORKER];
    CONNECTIONS.iter().chain(&REQUESTS).chain(others)
}

/// Leaves some of a port's connections without a request, so a new connection can always evict an idle one.
const fn requests_max(connections: usize) -> usize {
    let idle = match connections {
        ..64 => connections / 2,
        64..256 => 32,
        _ => connections / 8,
    };
    connections - idle
}

/// Health checks can protect half of the connections that have no request.
const fn probes_max(connections: usize) -> usize {
    (connections - requests_max(connections)) / 2
}

/// Limits each port to an eighth of the `descriptors` that clients may use. Otherwise idle connections could
/// take them all before any is evicted.
pub(crate) fn set_descriptors(descriptors: usize) {
    for (port, connections_max) in CONNECTIONS_MAX.into_iter().enumerate() {
        let connections = (descriptors / 8).clamp(CONNECTIONS_MIN[port], connections_max);
        CONNECTIONS[port].set_capacity(connections);
        REQUESTS[port].set_capacity(requests_max(connections));
    }
    PROBES.set_capacity(probes_max(CONNECTIONS[0].capacity()));
}

/// Sizes the memory budget from the setting `memory`.
pub(crate) fn set_memory(node_bytes: u64) {
    heap::NODE_BYTES.store(node_bytes, Relaxed);
    let [memory_bytes, fetch_bytes] = capacities(node_bytes);
    MEMORY.set_capacity(memory_bytes);
    FETCHES.set_capacity(fetch_bytes);
}

/// The capacities of [`MEMORY`] and [`FETCHES`].
fn capacities(node_bytes: u64) -> [usize; 2] {
    let bytes = usize::try_from(node_bytes / 4).unwrap_or(usize::MAX).max(MEMORY_BYTES_MIN);
    [bytes, bytes / 2]
}

/// The limit on [`REGISTRY_BYTES`].
pub(crate) fn registry_bytes_max(node_bytes: u64) -> u64 {
    (node_bytes / 8).min(REGISTRY_BYTES_MAX)
}

/// The maximum of [`used_bytes`] without the ordinary workers. Each term limits the input that is accepted.
fn required_bytes(node_bytes: u64) -> u64 {
    let connections: usize = CONNECTIONS.iter().map(FairPool::capacity).sum();
    let bytes = capacities(node_bytes).iter().sum::<usize>() + CONNECTION_BYTES * connections;
    bytes as u64 + registry_bytes_max(node_bytes) + workers::large_heap_bytes(node_bytes)
}

/// The memory that the record cache leaves to HTTP.
pub(crate) fn used_bytes() -> usize {
    MEMORY.usage().used
        + FETCHES.usage().used
        + REGISTRY_BYTES.load(Relaxed)
        + workers::reserved_bytes() as usize
        + CONNECTION_BYTES * CONNECTIONS.iter().map(|pool| pool.usage().used).sum::<usize>()
}

/// The limit for one batch, one record as JSON, or the decoded records of a page. A reader holds all three at
/// once.
pub fn item_bytes_max() -> usize {
    MEMORY.capacity() / 4
}

/// The error for an item that exceeds [`item_bytes_max`].
pub fn item_too_large() -> LimitError {
    LimitError::TooLarge { limit: item_bytes_max() }
}

/// Fails if `bytes` exceeds [`item_bytes_max`].
pub fn check_item(bytes: usize) -> Result<usize, LimitError> {
    if bytes <= item_bytes_max() { Ok(bytes) } else { Err(MEMORY.reject(item_too_large())) }
}

/// An upper bound on the size of `bytes` in JSON, as text or in base64.
pub fn json_bytes(bytes: &[u8]) -> usize {
    let escapes = |byte: &u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 1,
        ..b' ' => 5,
        _ => 0,
    };
    let base64 = bytes.len().div_ceil(3) * 4;
    std::str::from_utf8(bytes)
        .map_or(base64, |_| base64.max(bytes.len() + bytes.iter().map(escapes).sum::<usize>()))
}

/// An estimate of the memory of `text` as a [`schemas::json::Json`].
pub fn parsed_bytes(text: &[u8]) -> usize {
    const TOKEN_BYTES: usize = 128;
    text.len() + TOKEN_BYTES * schemas::json::structure(text).count()
}
