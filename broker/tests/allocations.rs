//! Counts the allocations per request in steady state, with an in-process broker on a counting allocator.
//!
//! The bounds are measured values plus a small margin, so exceeding one means that a change has added an
//! allocation per request. With `ALLOCATION_SITES=1` in the environment, the allocation sites are printed,
//! the most frequent first.
//!
//! A journal commit allocates six times regardless of its contents, and a produce request itself three times.

use std::alloc::{GlobalAlloc, Layout, System};
use std::backtrace::Backtrace;
use std::cell::Cell;
use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use broker::process::{server, signals};
use broker_config::load;
use broker_runtime::cores;
use protocol::Request;
use protocol::frame::{decode_response, encode_request};
use protocol::messages::create_topics::{CreatableTopic, CreateTopicsRequest};
use protocol::messages::fetch::{FetchPartition, FetchRequest, FetchResponse, FetchTopic};
use protocol::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::records::{BatchBuilder, BatchOptions};
use protocol::wire::{Few, Records};

const TOPIC: &str = "t";
const CREATE_TOPICS_VERSION: i16 = 7;
const PRODUCE_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 12;
const DEADLINE: Duration = Duration::from_secs(60);
const RECORD_BYTES: usize = 1024;
/// Requests before counting begins, after which buffers, pools and maps have reached their size.
const WARM_UP: usize = 500;
/// Requests per round. The minimum of many short rounds is used, because a busy machine needs more event loop
/// iterations for the same requests.
const REQUESTS_PER_ROUND: usize = 20;
const ROUNDS: usize = 50;
/// Requests when sites are recorded, which captures a backtrace per allocation.
const REQUESTS_WITH_SITES: usize = 20;

struct CountingAllocator;

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);
static COLLECTS_SITES: AtomicBool = AtomicBool::new(false);
static SITES: Mutex<Option<HashMap<String, u64>>> = Mutex::new(None);

thread_local! {
    /// Set on the client's thread, and while a site is being recorded.
    static IS_EXEMPT: Cell<bool> = const { Cell::new(false) };
}

// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count();
        // SAFETY: the caller upholds the contract of `alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `dealloc`, and the memory came from `System`.
        unsafe { System.dealloc(memory, layout) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        count();
        // SAFETY: the caller upholds the contract of `realloc`, and the memory came from `System`.
        unsafe { System.realloc(memory, layout, new_size) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn count() {
    if IS_EXEMPT.get() {
        return;
    }
    ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
    if COLLECTS_SITES.load(Ordering::Relaxed) {
        IS_EXEMPT.set(true);
        let site = site(&Backtrace::force_capture().to_string());
        if let Some(sites) = &mut *SITES.lock().expect("no panic while locked") {
            *sites.entry(site).or_default() += 1;
        }
        IS_EXEMPT.set(false);
    }
}

/// The innermost frames of a backtrace that belong to this workspace.
fn site(backtrace: &str) -> String {
    let lines: Vec<&str> = backtrace.lines().map(str::trim).collect();
    let workspace_frames = lines.windows(2).filter_map(|pair| {
        let location = pair[1].strip_prefix("at ")?;
        let is_in_workspace =
            ["./", "broker/", "storage/", "protocol/", "coord/"].iter().any(|dir| location.contains(dir));
        (is_in_workspace
            && location.contains("/src/")
            && !location.contains("/.cargo/")
            && !location.contains("/rustc/"))
        .then(|| {
            let name = pair[0].split_once(": ").map_or(pair[0], |(_, name)| name);
            let file = location.rsplit('/').take(2).collect::<Vec<_>>();
            format!("    {name} ({}/{})", file[1], file[0])
        })
    });
    let frames: Vec<String> = workspace_frames.take(4).collect();
    let outer = lines.iter().find(|line| line.contains("glommio::") || line.contains("alloc::")).copied();
    if frames.is_empty() { format!("    {}", outer.unwrap_or("elsewhere")) } else { frames.join("\n") }
}

/// A client that does not allocate: frames are encoded in advance, and responses are read into one buffer.
struct Client {
    stream: TcpStream,
    buffer: Vec<u8>,
}

impl Client {
    /// Sends `frames` in one write, reads `responses` responses, and returns the last one.
    fn exchange(&mut self, frames: &[u8], responses: usize) -> &[u8] {
        self.stream.write_all(frames).expect("the broker accepts requests");
        let mut length = 0;
        for _ in 0..responses {
            let mut prefix = [0; 4];
            self.stream.read_exact(&mut prefix).expect("a response");
            length = u32::from_be_bytes(prefix) as usize;
            self.stream.read_exact(&mut self.buffer[..length]).expect("the response body");
        }
        &self.buffer[..length]
    }
}

fn frame<'a, M: Request<'a>>(request: &M, version: i16) -> Vec<u8> {
    encode_request(7, Some("test"), request, version).expect("encodable").concat()
}

fn create_topic() -> Vec<u8> {
    let topic =
        CreatableTopic { name: TOPIC.into(), num_partitions: 1, replication_factor: 1, ..Default::default() };
    frame(&CreateTopicsRequest { topics: vec![topic], ..Default::default() }, CREATE_TOPICS_VERSION)
}

fn produce() -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1_000, None, Some(&[7; RECORD_BYTES]), &[]);
    let batch = builder.build().expect("small").to_vec();
    let data = PartitionProduceData { records: Some(Records::Borrowed(&batch)), ..Default::default() };
    let topic = TopicProduceData { name: TOPIC.into(), partition_data: Few::one(data), ..Default::default() };
    let request =
        ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data: Few::one(topic), ..Default::default() };
    frame(&request, PRODUCE_VERSION)
}

/// Encodes a fetch request. Epoch 0 creates a session, and -1 fetches without one.
fn fetch(session_id: i32, session_epoch: i32, fetch_offset: i64, max_bytes: i32) -> Vec<u8> {
    let partition = FetchPartition { fetch_offset, partition_max_bytes: max_bytes, ..Default::default() };
    let topic = FetchTopic { topic: TOPIC.into(), partitions: Few::one(partition), ..Default::default() };
    let request = FetchRequest {
        max_wait_ms: 30_000,
        min_bytes: 1,
        max_bytes,
        session_id,
        session_epoch,
        topics: Few::one(topic),
        ..Default::default()
    };
    frame(&request, FETCH_VERSION)
}

/// Measures the broker's allocations per call of `work`, after a warm-up.
fn allocations_per_call(label: &str, mut work: impl FnMut()) -> f64 {
    (0..WARM_UP).for_each(|_| work());
    let wants_sites = std::env::var_os("ALLOCATION_SITES").is_some();
    let (requests, rounds) =
        if wants_sites { (REQUESTS_WITH_SITES, 1) } else { (REQUESTS_PER_ROUND, ROUNDS) };
    if wants_sites {
        *SITES.lock().expect("no panic while locked") = Some(HashMap::new());
        COLLECTS_SITES.store(true, Ordering::Relaxed);
    }
    let per_round = (0..rounds).map(|_| {
        let before = ALLOCATIONS.load(Ordering::Relaxed);
        (0..requests).for_each(|_| work());
        ALLOCATIONS.load(Ordering::Relaxed) - before
    });
    let per_call = per_round.min().unwrap_or(0) as f64 / requests as f64;
    COLLECTS_SITES.store(false, Ordering::Relaxed);
    println!("{label}: {per_call:.2} allocations");
    let sites = SITES.lock().expect("no panic while locked").take().unwrap_or_default();
    let mut sites: Vec<_> = sites.into_iter().filter(|(_, times)| *times > 1).collect();
    sites.sort_by_key(|(_, times)| std::cmp::Reverse(*times));
    for (site, times) in sites {
        println!("  {:.2} times at\n{site}", times as f64 / requests as f64);
    }
    per_call
}

/// Starts a broker with one shard on its own thread. Returns the thread and the client address.
fn start(dir: &Path) -> (std::thread::JoinHandle<()>, std::net::SocketAddr) {
    let ready_file = dir.join("ready.json");
    let core = cores::allowed().expect("the affinity mask is readable")[0];
    let text = |path: &Path| path.to_str().expect("UTF-8").to_owned();
    let settings = [
        ("listen", "127.0.0.1:0".to_owned()),
        ("admin", "127.0.0.1:0".to_owned()),
        ("memory", "512M".to_owned()),
        ("cores", core.to_string()),
        ("data_dir", text(&dir.join("data"))),
        ("ready_file", text(&ready_file)),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value));
    let config = load(None, std::iter::empty(), &settings).expect("a valid configuration");
    let broker = std::thread::spawn(move || {
        let merged = broker_config::sources::MergedConfig { config, ..Default::default() };
        let preflight =
            broker::process::preflight::Preflight::new(&merged, Default::default()).expect("valid");
        server::run(merged, preflight, None).expect("the broker runs and stops")
    });
    let deadline = Instant::now() + DEADLINE;
    while !ready_file.exists() {
        assert!(!broker.is_finished() && Instant::now() < deadline, "the broker does not become ready");
        std::thread::sleep(Duration::from_millis(5));
    }
    let text = std::fs::read_to_string(&ready_file).expect("readable");
    let ready: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    (broker, ready["kafka"].as_str().expect("text").parse().expect("an address"))
}

/// Whether the test harness arguments exclude this test.
fn is_filtered_out() -> bool {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let mut filters = arguments.iter().filter(|argument| !argument.starts_with('-')).peekable();
    let is_filtered =
        filters.peek().is_some() && !filters.any(|filter| "allocations".contains(filter.as_str()));
    is_filtered || arguments.iter().any(|argument| argument == "--list")
}

fn main() {
    if is_filtered_out() {
        return;
    }
    signals::block().expect("blocked");
    IS_EXEMPT.set(true);
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on a disk");
    let (broker, address) = start(dir.path());
    let stream = TcpStream::connect(address).expect("the broker listens");
    stream.set_read_timeout(Some(DEADLINE)).expect("a valid time-out");
    stream.set_nodelay(true).expect("set");
    let mut client = Client { stream, buffer: vec![0; 4 << 20] };
    client.exchange(&create_topic(), 1);
    requests_stay_within_their_allocation_bounds(&mut client);
    drop(client);
    // SAFETY: takes no pointers. The signal is blocked, and the broker's thread waits for it.
    assert_eq!(unsafe { libc::kill(libc::getpid(), libc::SIGTERM) }, 0);
    broker.join().expect("an orderly stop");
}

fn requests_stay_within_their_allocation_bounds(client: &mut Client) {
    let produce_frame = produce();
    let produce_alone = allocations_per_call("a produce of 1 KiB", || {
        client.exchange(&produce_frame, 1);
    });
    const PIPELINED: usize = 20;
    let pipelined_frames = produce_frame.repeat(PIPELINED);
    let pipelined = allocations_per_call("20 pipelined produces of 1 KiB", || {
        client.exchange(&pipelined_frames, PIPELINED);
    }) / PIPELINED as f64;

    let response = client.exchange(&fetch(0, 0, 0, 1), 1).to_vec();
    let (_, first) = decode_response::<FetchResponse<'_>>(&response, FETCH_VERSION).expect("decodable");
    let session_id = first.session_id;
    assert!(session_id > 0, "a session is created");
    let cached = fetch(0, -1, 0, 1 << 20);
    let fetch_cached = allocations_per_call("a fetch of 1 MiB from the cache, without a session", || {
        client.exchange(&cached, 1);
    });
    // The fetch waits for the record of the produce request that is pipelined after it.
    let partition = &first.responses[0].partitions[0];
    let mut end = partition.high_watermark;
    let mut epoch = 0;
    let mut tail = Vec::new();
    let fetch_tail =
        allocations_per_call("a waiting fetch of one record in a session, and its produce", || {
            epoch += 1;
            tail.clear();
            tail.extend(fetch(session_id, epoch, end, 1 << 20));
            tail.extend(&produce_frame);
            client.exchange(&tail, 2);
            end += 1;
        });
    assert!(produce_alone <= 12.0, "a produce allocates {produce_alone:.2} times");
    assert!(pipelined <= 5.0, "a pipelined produce allocates {pipelined:.2} times");
    assert!(fetch_cached <= 15.0, "a fetch from the cache allocates {fetch_cached:.2} times");
    assert!(fetch_tail <= 24.0, "a fetch that waits, and its produce, allocate {fetch_tail:.2} times");
}
