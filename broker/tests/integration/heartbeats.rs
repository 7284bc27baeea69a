//! Tests of broker heartbeats when the active controller's responses are delayed.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use crate::harness::brokerctl::brokerctl;
use crate::harness::cluster::{SECRET, free_ports, node_flags};
use crate::harness::{RunningBroker, wait_until};

/// A heartbeat times out after half the session timeout.
const SESSION_TIMEOUT: &str = "broker_session_timeout_ms=2000";
/// The length of a link's hello message, and the offset of its purpose byte
/// (broker/transport/src/cluster/handshake.rs).
pub(crate) const HELLO_BYTES: usize = 64;
pub(crate) const PURPOSE_OFFSET: usize = 6;
const PURPOSE_CONTROL: u8 = 2;

/// A TCP proxy in front of a controller that can hold back the responses on control links.
struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    holds_responses: AtomicBool,
    /// The number of reads from brokers on control links, which approximates the number of requests.
    requests: AtomicU64,
}

impl Proxy {
    fn new(listener: TcpListener, target: SocketAddr) -> Proxy {
        let address = listener.local_addr().expect("bound");
        let shared = Arc::new(Shared::default());
        let acceptor_state = Arc::clone(&shared);
        thread::spawn(move || {
            for stream in listener.incoming() {
                let (Ok(broker), Ok(controller)) = (stream, TcpStream::connect(target)) else { continue };
                let shared = Arc::clone(&acceptor_state);
                thread::spawn(move || relay(broker, controller, &shared));
            }
        });
        Proxy { address, shared }
    }

    fn hold_responses(&self, hold: bool) {
        self.shared.holds_responses.store(hold, Ordering::SeqCst);
    }

    fn requests(&self) -> u64 {
        self.shared.requests.load(Ordering::SeqCst)
    }
}

/// Relays a link in both directions until either end closes it.
fn relay(mut broker: TcpStream, mut controller: TcpStream, shared: &Arc<Shared>) {
    let mut hello = [0; HELLO_BYTES];
    if broker.read_exact(&mut hello).and_then(|()| controller.write_all(&hello)).is_err() {
        return;
    }
    let is_control = hello[PURPOSE_OFFSET] == PURPOSE_CONTROL;
    let (from_controller, to_broker) =
        (controller.try_clone().expect("cloned"), broker.try_clone().expect("cloned"));
    let response_state = Arc::clone(shared);
    let response_thread = thread::spawn(move || {
        forward(from_controller, to_broker, || {
            while is_control && response_state.holds_responses.load(Ordering::SeqCst) {
                thread::sleep(Duration::from_millis(5));
            }
        });
    });
    forward(broker, controller, || {
        if is_control {
            shared.requests.fetch_add(1, Ordering::SeqCst);
        }
    });
    response_thread.join().expect("the thread exits when the link closes");
}

pub(crate) fn forward(mut from: TcpStream, mut to: TcpStream, mut before_each: impl FnMut()) {
    let mut buffer = [0; 64 << 10];
    while let Ok(length) = from.read(&mut buffer)
        && length > 0
    {
        before_each();
        if to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}

/// Starts a node with extra settings in a cluster whose only voter is node 1, a controller at `voter`.
fn start(id: i32, voter: SocketAddr, settings: &[&str]) -> RunningBroker {
    let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory on disk");
    let secret = dir.path().join("secret");
    std::fs::write(&secret, SECRET).expect("written");
    let mut flags = node_flags(id, &format!("1@{voter}"), &secret);
    flags.extend([&[SESSION_TIMEOUT], settings].concat().iter().map(|setting| format!("--set={setting}")));
    RunningBroker::start_in(dir, &flags.iter().map(String::as_str).collect::<Vec<_>>())
}

#[test]
fn a_heartbeat_without_a_response_is_retried() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
    let controller_address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)[0]));
    let proxy = Proxy::new(listener, controller_address);
    let listen = format!("cluster_listen={controller_address}");
    let controller = start(1, proxy.address, &["process_roles=controller", &listen]);
    let broker = start(2, proxy.address, &["process_roles=broker", "cluster_listen=127.0.0.1:0"]);
    brokerctl(&broker, "topic create before", "");

    proxy.hold_responses(true);
    // The first heartbeat may already have its response. A third is sent only if the second has timed out.
    // Without that timeout, the broker could wait a minute for a response.
    let sent = proxy.requests();
    wait_until(|| proxy.requests() >= sent + 4);
    proxy.hold_responses(false);
    // The heartbeats have kept the broker's session alive, and the late responses are harmless.
    brokerctl(&broker, "topic create after", "");
    assert_eq!(controller.metric("kafka_controller_fenced_broker_count"), 0.0);
}
