//! Tests of connections over real sockets. The API key in a request's first two bytes selects the
//! dispatcher's behavior.

mod handshakes;
mod moves;
mod zero_copy;

use std::cell::{OnceCell, RefCell};
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use broker_config::{Config, HostPort};
use broker_runtime::budget::Budget;
use broker_runtime::mesh::{HasMesh, Mesh, mesh};
use broker_runtime::placement::ShardId;
use broker_runtime::{ExecutorThread, ProgressSignal, ShardWatchdog, spawn_executor};
use broker_transport::net::listener::{ListenerId, bind};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use tokio::sync::{oneshot, watch};

use super::accept::listen;
use super::connection::REQUEST_OVERHEAD_BYTES;
use super::{Connection, ConnectionLimits, DispatchOutcome, MovedConnection, Net, Services};

/// Echoes the request.
const ECHO: i16 = 8;
/// Like [`ECHO`], but the response is delayed until a [`RELEASE`] arrives.
const HELD: i16 = 1;
/// Echoes immediately and releases all held requests.
const RELEASE: i16 = 2;
/// Gets no response.
const NO_RESPONSE: i16 = 3;
/// Closes the connection.
const CLOSE: i16 = 4;
/// Responds with 16 MiB in many small segments.
const LARGE: i16 = 5;
const LARGE_SEGMENTS: usize = 4096;
const LARGE_SEGMENT_BYTES: usize = 4096;
/// Responds with 16 MiB in a few large segments.
const COARSE: i16 = 6;
const COARSE_SEGMENTS: usize = 16;
const COARSE_SEGMENT_BYTES: usize = 1 << 20;
/// Counts as a call to the shard in the body's first byte. In the response, that byte is the connection's
/// current shard.
const SHARD_CALL: i16 = 7;
/// Like `SHARD_CALL`, but responds after a yield. It has the key of Produce, which the connection expects to
/// complete soon.
const DEFERRED_SHARD_CALL: i16 = 0;
/// Echoes and closes.
const ECHO_AND_CLOSE: i16 = 9;
/// Responds with the number of held requests, as one byte.
const COUNT_HELD: i16 = 10;
/// Like `SHARD_CALL`, but pauses the connection for longer than any test runs.
const THROTTLED_SHARD_CALL: i16 = 11;
/// The shard count of multi-shard servers.
const SHARDS: usize = 2;
/// The timeout that turns a hang into a failure. No passing test reaches it.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// One shard of a [`TestServer`].
struct TestShard {
    mesh: Mesh<TestShard>,
    net: OnceCell<Rc<Net>>,
    held: RefCell<Vec<oneshot::Sender<()>>>,
}

impl HasMesh for TestShard {
    fn mesh(&self) -> &Mesh<Self> {
        &self.mesh
    }
}

struct TestServer {
    address: SocketAddr,
    /// The budget of shard 0.
    budget: Budget,
    budgets: Vec<Budget>,
    broker_connections: Arc<AtomicUsize>,
    zero_copy_sends: Arc<AtomicU64>,
    moves: Arc<AtomicU64>,
    stops: Vec<oneshot::Sender<()>>,
    executors: Vec<ExecutorThread<()>>,
    _watchdog: ShardWatchdog,
}

impl TestServer {
    fn start(budget_bytes: u64, change_limits: impl FnOnce(&mut ConnectionLimits)) -> TestServer {
        Self::start_shards(1, budget_bytes, change_limits)
    }

    /// `budget_bytes` is per shard.
    fn start_shards(
        shards: usize,
        budget_bytes: u64,
        change_limits: impl FnOnce(&mut ConnectionLimits),
    ) -> TestServer {
        let mut limits =
            ConnectionLimits { moves_enabled: true, ..ConnectionLimits::from(&Config::default()) };
        change_limits(&mut limits);
        let listeners = bind(&HostPort { host: "127.0.0.1".into(), port: 0 }, shards).expect("a free port");
        let signals: Vec<Arc<ProgressSignal>> = (0..shards).map(|_| Arc::default()).collect();
        let mut server = TestServer {
            address: listeners.address,
            budget: Budget::new(budget_bytes),
            budgets: Vec::new(),
            broker_connections: Arc::default(),
            zero_copy_sends: Arc::default(),
            moves: Arc::default(),
            stops: Vec::new(),
            executors: Vec::new(),
            _watchdog: ShardWatchdog::start(signals.clone()).expect("a thread"),
        };
        let (ready_tx, ready_rx) = std::sync::mpsc::channel();
        let (listen_tx, listen_rx) = watch::channel(false);
        for (builder, socket) in mesh(&signals).into_iter().zip(listeners.into_parts().0) {
            let signal = signals[builder.id().0].clone();
            let budget = if builder.id().0 == 0 { server.budget.clone() } else { Budget::new(budget_bytes) };
            server.budgets.push(budget.clone());
            let (stop, stopped) = oneshot::channel();
            server.stops.push(stop);
            let (limits, broker_connections) = (limits.clone(), server.broker_connections.clone());
            let (zero_copy_sends, moves) = (server.zero_copy_sends.clone(), server.moves.clone());
            let (ready_tx, mut listen_rx) = (ready_tx.clone(), listen_rx.clone());
            let executor = spawn_executor(Default::default(), move || async move {
                broker_runtime::spawn(signal.clone().run());
                // As in the broker, the watchdog wakes the shard if it misses a wakeup for its work or for
                // the shutdown.
                let _running = signal.begin_work();
                let mesh = builder.build();
                let shard = Rc::new(TestShard { mesh, net: OnceCell::new(), held: RefCell::default() });
                shard.mesh.attach(&shard);
                broker_runtime::spawn(shard.mesh.run());
                let net = Net::new(
                    shard.mesh.id(),
                    limits,
                    budget,
                    signal.clone(),
                    broker_connections,
                    services(&shard, moves),
                );
                assert!(shard.net.set(net.clone()).is_ok());
                ready_tx.send(()).expect("the receiver is alive");
                listen_rx.wait_for(|now| *now).await.expect("the test is running");
                let acceptor = listen(net.clone(), socket, 1024, ListenerId::default()).expect("listening");
                broker_runtime::spawn(net.clone().sweep());
                broker_runtime::spawn(publish_zero_copy_sends(net.clone(), zero_copy_sends));
                ready_tx.send(()).expect("the receiver is alive");
                let _ = stopped.await;
                acceptor.stop();
                net.drain(Duration::from_millis(200)).await;
            });
            server.executors.push(executor.expect("an executor"));
        }
        // Connections may move as soon as one shard listens.
        (0..shards).for_each(|_| ready_rx.recv().expect("sockets are set up"));
        listen_tx.send_replace(true);
        (0..shards).for_each(|_| ready_rx.recv().expect("listening"));
        server
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(self.address).expect("connected");
        stream.set_read_timeout(Some(TEST_TIMEOUT)).expect("set");
        stream
    }

    /// The number of connection moves between shards.
    fn moves(&self) -> u64 {
        self.moves.load(Ordering::Relaxed)
    }

    /// The number of zero-copy sends, sampled every millisecond.
    fn zero_copy_sends(&self) -> u64 {
        self.zero_copy_sends.load(Ordering::Relaxed)
    }

    fn stop_and_assert_budget_released(self) {
        let budget = self.budget.clone();
        self.stop();
        assert_eq!(budget.used_bytes(), 0);
    }

    fn stop(mut self) {
        self.stops.clear();
        for executor in self.executors.drain(..) {
            executor.join().expect("a clean shutdown");
        }
    }
}

/// Pipelines requests with these bodies as fast as the server reads them, and checks that they are echoed.
fn assert_echoed(stream: &mut TcpStream, key: i16, bodies: &[Vec<u8>]) {
    let wire: Vec<u8> = bodies.iter().flat_map(|body| request(key, body)).collect();
    let mut sender = stream.try_clone().expect("cloned");
    let writer = std::thread::spawn(move || sender.write_all(&wire));
    for (number, body) in bodies.iter().enumerate() {
        assert!(read_response(stream) == (key, body.clone()), "the {number}th, {} bytes", body.len());
    }
    writer.join().expect("joined").expect("all requests are sent");
}

async fn publish_zero_copy_sends(net: Rc<Net>, counter: Arc<AtomicU64>) {
    loop {
        counter.store(net.zero_copy_counters.sends.get(), Ordering::Relaxed);
        broker_runtime::sleep(Duration::from_millis(1)).await;
    }
}

fn services(shard: &Rc<TestShard>, moves: Arc<AtomicU64>) -> Services {
    let [for_dispatch, for_moves] = std::array::from_fn(|_| shard.clone());
    Services {
        dispatch: Box::new(move |connection, frame| handle(&for_dispatch, connection, frame)),
        is_congested: Box::new(|_| false),
        record_request: Box::new(|_, _| {}),
        connection_throttle_ms: Box::new(|_| 0),
        on_certificate_rejected: Box::new(|_, _| {}),
        hand_over: Box::new(move |target, moved: MovedConnection| {
            moves.fetch_add(1, Ordering::Relaxed);
            for_moves.mesh.send(target, move |target_shard| {
                moved.resume(target_shard.net.get().expect("set up before any shard listens"));
            });
        }),
    }
}

fn handle(
    shard: &Rc<TestShard>,
    connection: &Rc<Connection>,
    frame: Bytes,
) -> LocalBoxFuture<'static, DispatchOutcome> {
    let ready = |outcome| std::future::ready(outcome).boxed_local();
    match i16::from_be_bytes([frame[0], frame[1]]) {
        ECHO => ready(echo(frame)),
        HELD => {
            let (release, released) = oneshot::channel();
            shard.held.borrow_mut().push(release);
            released.map(|_| echo(frame)).boxed_local()
        }
        RELEASE => {
            shard.held.borrow_mut().clear();
            ready(echo(frame))
        }
        ECHO_AND_CLOSE => ready(match echo(frame) {
            DispatchOutcome::Respond(segments) => {
                DispatchOutcome::RespondAndClose(segments, "requested".into())
            }
            other => other,
        }),
        COUNT_HELD => ready(echo([&frame[..], &[shard.held.borrow().len() as u8]].concat().into())),
        NO_RESPONSE => ready(DispatchOutcome::NoResponse),
        LARGE => ready(large_response(LARGE_SEGMENTS, LARGE_SEGMENT_BYTES)),
        COARSE => ready(large_response(COARSE_SEGMENTS, COARSE_SEGMENT_BYTES)),
        SHARD_CALL => {
            connection.record_affinity(ShardId(frame[8].into()), SHARDS);
            ready(echo_with_shard_id(shard, &frame))
        }
        THROTTLED_SHARD_CALL => {
            connection.record_affinity(ShardId(frame[8].into()), SHARDS);
            connection.pause(3_600_000);
            ready(echo_with_shard_id(shard, &frame))
        }
        DEFERRED_SHARD_CALL => {
            connection.record_affinity(ShardId(frame[8].into()), SHARDS);
            let shard = shard.clone();
            async move {
                broker_runtime::yield_now().await;
                echo_with_shard_id(&shard, &frame)
            }
            .boxed_local()
        }
        _ => ready(DispatchOutcome::Close("requested".into())),
    }
}

fn large_response(segments: usize, segment_bytes: usize) -> DispatchOutcome {
    let length_prefix = Bytes::copy_from_slice(&((segments * segment_bytes) as i32).to_be_bytes());
    let segments = (0..segments).map(|n| Bytes::from(vec![n as u8; segment_bytes]));
    DispatchOutcome::Respond(std::iter::once(length_prefix).chain(segments).collect())
}

fn echo_with_shard_id(shard: &TestShard, frame: &[u8]) -> DispatchOutcome {
    let mut frame = frame.to_vec();
    frame[8] = shard.mesh.id().0 as u8;
    echo(frame.into())
}

fn echo(frame: Bytes) -> DispatchOutcome {
    let length_prefix = Bytes::copy_from_slice(&(frame.len() as i32).to_be_bytes());
    DispatchOutcome::Respond(vec![length_prefix, frame].into())
}

fn request(key: i16, body: &[u8]) -> Vec<u8> {
    let length = (2 + 6 + body.len()) as i32;
    [&length.to_be_bytes()[..], &key.to_be_bytes(), &[0; 6], body].concat()
}

/// Returns the API key and body of the next response.
fn read_response(stream: &mut TcpStream) -> (i16, Vec<u8>) {
    let mut length_prefix = [0; 4];
    stream.read_exact(&mut length_prefix).expect("a response");
    let mut frame = vec![0; i32::from_be_bytes(length_prefix) as usize];
    stream.read_exact(&mut frame).expect("the whole response");
    (i16::from_be_bytes([frame[0], frame[1]]), frame.split_off(8))
}

fn is_closed_by_server(stream: &mut TcpStream) -> bool {
    match stream.read(&mut [0; 1]) {
        Ok(length) => length == 0,
        Err(error) => !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut),
    }
}

fn wait_until(mut condition: impl FnMut() -> bool) {
    let deadline = std::time::Instant::now() + TEST_TIMEOUT;
    while !condition() {
        assert!(std::time::Instant::now() < deadline, "timed out waiting for the condition");
        std::thread::yield_now();
    }
}

#[test]
fn responses_are_sent_in_request_order_regardless_of_completion_order() {
    let server = TestServer::start(64 << 20, |_| {});
    let mut client = server.connect();
    let pipelined =
        [request(ECHO, b"1"), request(HELD, b"2"), request(ECHO, b"3"), request(NO_RESPONSE, b"4")];
    client.write_all(&pipelined.concat()).expect("sent");
    client.write_all(&[request(HELD, b"5"), request(RELEASE, b"6")].concat()).expect("sent");
    let responses: Vec<_> = (0..5).map(|_| read_response(&mut client)).collect();
    let bodies: Vec<&[u8]> = responses.iter().map(|(_, body)| &body[..]).collect();
    assert_eq!(bodies, [b"1", b"2", b"3", b"5", b"6"]);
    server.stop();
}

#[test]
fn the_in_flight_limit_applies_to_requests_received_together() {
    let server = TestServer::start(64 << 20, |limits| limits.in_flight_max = 2);
    let mut client = server.connect();
    let pipelined = [request(HELD, b"1"), request(HELD, b"2"), request(RELEASE, b"3"), request(ECHO, b"4")];
    client.write_all(&pipelined.concat()).expect("sent");
    let mut other = server.connect();
    let mut count_held = || {
        other.write_all(&request(COUNT_HELD, b"")).expect("sent");
        read_response(&mut other).1[0]
    };
    wait_until(|| count_held() == 2);
    assert_eq!(count_held(), 2, "the third request would release the first two");
    other.write_all(&request(RELEASE, b"5")).expect("sent");
    let bodies: Vec<_> = (0..4).map(|_| read_response(&mut client).1).collect();
    assert_eq!(bodies, [b"1", b"2", b"3", b"4"]);
    server.stop_and_assert_budget_released();
}

#[test]
fn small_and_large_frames_are_echoed_intact_and_the_budget_is_released() {
    let server = TestServer::start(64 << 20, |limits| limits.in_flight_max = 2);
    let mut client = server.connect();
    let sizes = [0, 1, 100, 4_000, 65_536, 300_000, 10, 1_000_000, 5_000_000, 65_530, 3];
    let bodies: Vec<Vec<u8>> =
        sizes.iter().map(|size| (0..*size).map(|n| (n * 7 + size) as u8).collect()).collect();
    assert_echoed(&mut client, ECHO, &bodies);
    server.stop_and_assert_budget_released();
}

#[test]
fn requests_in_shared_receive_buffers_stay_intact_until_they_complete() {
    let server = TestServer::start(64 << 20, |_| {});
    std::thread::scope(|scope| {
        for client in 1..=8_usize {
            let mut stream = server.connect();
            scope.spawn(move || {
                let body = |number: usize| {
                    let mut body: Vec<u8> =
                        (0..number * 37).map(|index| (index * client + number) as u8).collect();
                    body.insert(0, 0);
                    body
                };
                for numbers in [1..200, 200..300, 300..500] {
                    assert_echoed(&mut stream, DEFERRED_SHARD_CALL, &numbers.map(body).collect::<Vec<_>>());
                }
            });
        }
    });
    server.stop_and_assert_budget_released();
}

#[test]
fn requests_in_progress_are_charged() {
    let server = TestServer::start(64 << 20, |_| {});
    let mut client = server.connect();
    client.write_all(&request(HELD, b"1").repeat(20)).expect("sent");
    wait_until(|| server.budget.used_bytes() >= 20 * REQUEST_OVERHEAD_BYTES as u64);
    client.write_all(&request(RELEASE, b"2")).expect("sent");
    (0..21).for_each(|_| drop(read_response(&mut client)));
    wait_until(|| server.budget.used_bytes() == 0);
    server.stop();
}

#[test]
fn malformed_input_closes_only_its_own_connection() {
    let server = TestServer::start(64 << 20, |_| {});
    let mut healthy_client = server.connect();
    let tls_hello = [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3];
    let inputs: [&[u8]; 5] = [
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        &tls_hello,
        &[0x7f, 0xff, 0xff, 0xff, 0],
        &[0xff; 64],
        &[0, 0, 0, 2, 9, 9],
    ];
    for input in inputs {
        let mut client = server.connect();
        client.write_all(input).expect("sent");
        assert!(is_closed_by_server(&mut client), "{input:?}");
    }
    healthy_client.write_all(&request(ECHO, b"still served")).expect("sent");
    assert_eq!(read_response(&mut healthy_client).1, b"still served");
    server.stop();
}

#[test]
fn requests_before_malformed_input_get_their_responses() {
    let server = TestServer::start(64 << 20, |_| {});
    let mut client = server.connect();
    client.write_all(&[request(ECHO, b"good"), vec![0xff; 8]].concat()).expect("sent");
    assert_eq!(read_response(&mut client).1, b"good");
    assert!(is_closed_by_server(&mut client));
    server.stop();
}

#[test]
fn earlier_responses_are_sent_before_a_handler_closes_the_connection() {
    let server = TestServer::start(64 << 20, |_| {});
    let mut client = server.connect();
    client
        .write_all(&[request(ECHO, b"a"), request(CLOSE, b""), request(ECHO, b"b")].concat())
        .expect("sent");
    assert_eq!(read_response(&mut client).1, b"a");
    assert!(is_closed_by_server(&mut client));
    server.stop();
}

#[test]
fn a_final_response_is_sent_before_the_connection_is_closed() {
    let server = TestServer::start(64 << 20, |_| {});
    let mut client = server.connect();
    client.write_all(&[request(ECHO_AND_CLOSE, b"a"), request(ECHO, b"b")].concat()).expect("sent");
    assert_eq!(read_response(&mut client).1, b"a");
    assert!(is_closed_by_server(&mut client));
    server.stop();
}

#[test]
fn a_client_that_never_reads_is_disconnected_and_its_memory_released() {
    let server = TestServer::start(64 << 20, |limits| limits.stall_timeout = Duration::from_millis(100));
    let mut client = server.connect();
    client.write_all(&request(LARGE, b"").repeat(100)).expect("sent");
    // The responses total 1.6 GB. The server builds at most the send queue's limit plus one response, and
    // then delays the remaining requests.
    let mut healthy_client = server.connect();
    healthy_client.write_all(&request(ECHO, b"served meanwhile")).expect("sent");
    assert_eq!(read_response(&mut healthy_client).1, b"served meanwhile");
    assert!(server.budget.used_bytes() < 48 << 20, "{}", server.budget.used_bytes());
    wait_until(|| server.budget.used_bytes() == 0);
    server.stop();
}

#[test]
fn a_slow_reader_receives_a_large_response_intact() {
    let server = TestServer::start(64 << 20, |_| {});
    let mut client = server.connect();
    client.write_all(&request(LARGE, b"")).expect("sent");
    let mut length_prefix = [0; 4];
    client.read_exact(&mut length_prefix).expect("a response");
    let mut buffer = vec![0; 10_007];
    let mut position = 0;
    while position < LARGE_SEGMENTS * LARGE_SEGMENT_BYTES {
        let length = client.read(&mut buffer).expect("more");
        assert!(length > 0, "truncated at {position}");
        for (n, byte) in buffer[..length].iter().enumerate() {
            assert_eq!(*byte, ((position + n) / LARGE_SEGMENT_BYTES) as u8);
        }
        position += length;
    }
    server.stop();
}

#[test]
fn an_idle_connection_is_closed_unless_it_awaits_a_response() {
    let server = TestServer::start(64 << 20, |limits| limits.idle_timeout = Duration::from_secs(2));
    let mut idle = server.connect();
    let mut waiting = server.connect();
    waiting.write_all(&request(HELD, b"deferred")).expect("sent");
    assert!(is_closed_by_server(&mut idle));
    waiting.write_all(&request(RELEASE, b"")).expect("sent");
    assert_eq!(read_response(&mut waiting).1, b"deferred");
    server.stop();
}

#[test]
fn connections_beyond_the_limit_are_closed_immediately() {
    let server = TestServer::start(64 << 20, |limits| limits.connections_max = 2);
    let mut first = server.connect();
    let mut second = server.connect();
    for client in [&mut first, &mut second] {
        client.write_all(&request(ECHO, b"in")).expect("sent");
        assert_eq!(read_response(client).1, b"in");
    }
    assert!(is_closed_by_server(&mut server.connect()));
    server.stop();
}

#[test]
fn shutdown_abandons_a_stuck_request_and_refuses_new_connections() {
    let server = TestServer::start(64 << 20, |_| {});
    let address = server.address;
    let mut client = server.connect();
    client.write_all(&[request(ECHO, b"begun"), request(HELD, b"never released")].concat()).expect("sent");
    assert_eq!(read_response(&mut client).1, b"begun");
    // The held request outlasts the grace period, and is then abandoned.
    server.stop();
    assert!(is_closed_by_server(&mut client));
    assert!(TcpStream::connect(address).is_err());
}

#[test]
fn many_requests_waiting_on_many_events_do_not_overflow_the_tasks_reference_count() {
    // 40,000 wakers of one connection would overflow a signed 16-bit reference count.
    const IN_FLIGHT: usize = 40_000;
    let server = TestServer::start(256 << 20, |limits| limits.in_flight_max = 2 * IN_FLIGHT);
    let mut client = server.connect();
    let mut sender = client.try_clone().expect("cloned");
    let wire = [request(HELD, b"").repeat(IN_FLIGHT), request(RELEASE, b"")].concat();
    let writer = std::thread::spawn(move || sender.write_all(&wire));
    for _ in 0..IN_FLIGHT {
        assert_eq!(read_response(&mut client).0, HELD);
    }
    assert_eq!(read_response(&mut client).0, RELEASE);
    writer.join().expect("joined").expect("sent");
    server.stop();
}

/// The user and system CPU time of all threads whose name contains `name`, in seconds.
fn thread_cpu_seconds(name: &str) -> (f64, f64) {
    let tasks = std::fs::read_dir("/proc/self/task").expect("readable");
    let stats = tasks.filter_map(|task| std::fs::read_to_string(task.ok()?.path().join("stat")).ok());
    let fields = stats.filter_map(|stat| {
        let (prefix, rest) = stat.rsplit_once(") ")?;
        let fields: Vec<f64> = rest.split(' ').map(|field| field.parse().unwrap_or(0.0)).collect();
        prefix.contains(name).then(|| (fields[11] / 100.0, fields[12] / 100.0))
    });
    fields.fold((0.0, 0.0), |sum, times| (sum.0 + times.0, sum.1 + times.1))
}

/// A benchmark: `cargo test --release -p broker-shard --lib -- --ignored --nocapture measure_receiving`.
#[test]
#[ignore = "a measurement"]
fn measure_receiving_and_responding() {
    broker_runtime::memory::tune_allocator();
    let server = TestServer::start(1 << 30, |_| {});
    for frame_bytes in [1_000, 16_000, 64_000, 1 << 20] {
        let mut client = server.connect();
        let wire = request(NO_RESPONSE, &vec![7; frame_bytes]).repeat((1 << 20) / frame_bytes);
        let rounds = (2 << 30) / wire.len();
        let (cpu, start) = (thread_cpu_seconds("shard"), std::time::Instant::now());
        (0..rounds).for_each(|_| client.write_all(&wire).expect("sent"));
        client.write_all(&request(ECHO, b"")).expect("sent");
        read_response(&mut client);
        let (gigabytes, cpu_after) = ((rounds * wire.len()) as f64 / 1e9, thread_cpu_seconds("shard"));
        println!(
            "{frame_bytes} byte frames: {:.2} GB/s; shard's CPU per GB: {:.0} ms user, {:.0} ms system",
            gigabytes / start.elapsed().as_secs_f64(),
            (cpu_after.0 - cpu.0) / gigabytes * 1e3,
            (cpu_after.1 - cpu.1) / gigabytes * 1e3,
        );
    }
    let mut client = server.connect();
    let frame = request(ECHO, &[7; 92]);
    for in_flight in [1, 64] {
        let wire = frame.repeat(in_flight);
        let mut responses = vec![0; wire.len()];
        let rounds = 200_000 / in_flight;
        let (cpu, start) = (thread_cpu_seconds("shard"), std::time::Instant::now());
        for _ in 0..rounds {
            client.write_all(&wire).expect("sent");
            client.read_exact(&mut responses).expect("responses");
        }
        let (requests, cpu_after) = ((rounds * in_flight) as f64, thread_cpu_seconds("shard"));
        println!(
            "100 byte echo, {in_flight} in flight: {:.1} µs per round, {:.0} requests/s, shard's CPU {:.1} µs per request",
            start.elapsed().as_secs_f64() / rounds as f64 * 1e6,
            requests / start.elapsed().as_secs_f64(),
            (cpu_after.0 + cpu_after.1 - cpu.0 - cpu.1) / requests * 1e6,
        );
    }
    server.stop();
}

#[test]
fn partially_received_requests_that_exhaust_the_budget_all_complete() {
    let server = TestServer::start(4 << 20, |_| ());
    let wire = request(ECHO, &vec![7; 2 << 20]);
    let (first, rest) = wire.split_at(300 << 10);
    let mut clients: Vec<_> = (0..8).map(|_| server.connect()).collect();
    clients.iter_mut().for_each(|client| client.write_all(first).expect("sent"));
    // Wait until all frames but one have been charged for their second increment.
    wait_until(|| server.budget.used_bytes() >= 8 * (512 << 10) - (256 << 10));
    std::thread::scope(|scope| {
        for client in &mut clients {
            let mut reader = client.try_clone().expect("cloned");
            scope.spawn(move || client.write_all(rest).expect("the broker keeps reading"));
            scope.spawn(move || assert_eq!(read_response(&mut reader).1.len(), 2 << 20));
        }
    });
    server.stop();
}

#[test]
fn a_client_under_memory_backpressure_does_not_count_as_stalled() {
    let server = TestServer::start(1 << 20, |limits| limits.stall_timeout = Duration::from_millis(100));
    let permit = server.budget.try_acquire(1 << 20).expect("free");
    let wire = request(ECHO, &vec![7; 200 << 10]);
    let (first, rest) = wire.split_at(10 << 10);
    let mut client = server.connect();
    client.write_all(first).expect("sent");
    // Half a length prefix needs no memory, so this later client does stall. The sweep that closes it has
    // also checked the first one.
    let mut stalled = server.connect();
    stalled.write_all(&wire[..2]).expect("sent");
    assert!(is_closed_by_server(&mut stalled));
    drop(permit);
    client.write_all(rest).expect("the broker keeps reading");
    assert_eq!(read_response(&mut client).1.len(), 200 << 10);
    server.stop();
}
