//! Tests of links between nodes on one executor, and of misbehaving peers.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream as StdStream};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_config::{ClusterTls, HostPort};
use broker_runtime::budget::Budget;
use broker_runtime::placement::ShardId;
use broker_runtime::{self as runtime, Guard, Pulse, spawn_executor};
use bytes::Bytes;
use coord::types::BrokerId;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::cipher::LinkKeys;
use super::error::Verdict;
use super::frame::{PAYLOAD_BYTES_MAX, header};
use super::handshake::{self, Challenge, Hello, OPENING_BYTES, TlsSupport, Transcript};
use super::{Cluster, ClusterInfo, Link, LinkError, Purpose, Secret, listen};
use crate::net::listener::bind;

mod downgrade;

const REQUEST_BYTES_MAX: usize = 1 << 20;
const SECRET: &[u8] = b"the secret of this cluster";

/// A test node with an internal listener.
struct Node {
    cluster: Rc<Cluster>,
    address: HostPort,
    arrivals: RefCell<mpsc::UnboundedReceiver<Rc<Link>>>,
}

impl Node {
    /// A node that accepts replication links.
    fn new(id: i32, secret: &[u8], pulse: &Arc<Pulse>) -> Node {
        Self::at(id, 0, secret, pulse)
    }

    /// Like `new`, for the given shard of the node.
    fn at(id: i32, shard: usize, secret: &[u8], pulse: &Arc<Pulse>) -> Node {
        Self::with(id, shard, secret, ClusterTls::Auto, pulse)
    }

    fn with(id: i32, shard: usize, secret: &[u8], tls: ClusterTls, pulse: &Arc<Pulse>) -> Node {
        let listeners = bind(&HostPort { host: "127.0.0.1".into(), port: 0 }, 1).expect("a free port");
        let address = listeners.address;
        let here = HostPort { host: "127.0.0.1".into(), port: address.port() };
        let secret = Secret::new(secret).expect("long enough");
        let keys = (tls != ClusterTls::Off).then(|| LinkKeys::new().expect("a key"));
        let info = ClusterInfo {
            me: BrokerId(id),
            secret,
            tls,
            keys,
            tls_peers: Default::default(),
            first_caller: Default::default(),
            address,
            advertised: here.clone(),
        };
        let budget = Budget::new(64 << 20);
        let cluster = Cluster::new(Some(info), ShardId(shard), REQUEST_BYTES_MAX, budget, pulse.clone());
        listen(&cluster, listeners.into_parts().0.remove(0)).expect("listening");
        let (arrived, arrivals) = mpsc::unbounded_channel();
        cluster.serve(Purpose::Replication, move |link| drop(arrived.send(link)));
        Node { cluster, address: here, arrivals: RefCell::new(arrivals) }
    }

    async fn arrival(&self) -> Rc<Link> {
        poll_fn(|cx| self.arrivals.borrow_mut().poll_recv(cx)).await.expect("a link")
    }

    async fn dial(&self, to: &Node, id: i32, purpose: Purpose) -> Result<Rc<Link>, LinkError> {
        self.cluster.dial(BrokerId(id), &to.address, purpose).await
    }

    fn socket_address(&self) -> SocketAddr {
        format!("127.0.0.1:{}", self.address.port).parse().expect("an address")
    }
}

/// Runs `test` on an executor with a liveness guard.
fn on_executor<F, Fut>(test: F)
where
    F: FnOnce(Arc<Pulse>) -> Fut + Send + 'static,
    Fut: Future<Output = ()> + 'static,
{
    let pulse: Arc<Pulse> = Arc::default();
    let guard = Guard::start(vec![pulse.clone()]).expect("a thread");
    let executor = spawn_executor(Default::default(), move || async move {
        runtime::spawn(pulse.clone().run());
        let working = pulse.begin();
        test(pulse.clone()).await;
        drop(working);
    });
    executor.expect("an executor").join().expect("the test passes");
    drop(guard);
}

/// Returns both ends of a link between two new nodes.
async fn linked(pulse: &Arc<Pulse>) -> (Rc<Link>, Rc<Link>) {
    linked_by(ClusterTls::Auto, pulse).await
}

async fn linked_by(tls: ClusterTls, pulse: &Arc<Pulse>) -> (Rc<Link>, Rc<Link>) {
    let (one, two) = (Node::with(1, 0, SECRET, tls, pulse), Node::with(2, 0, SECRET, tls, pulse));
    let dialed = one.dial(&two, 2, Purpose::Replication).await.expect("welcome");
    (dialed, two.arrival().await)
}

/// Test data whose bytes depend on their position.
fn pattern(length: usize) -> Bytes {
    (0..length).map(|at| (at % 251) as u8).collect::<Vec<u8>>().into()
}

#[test]
fn frames_of_all_sizes_arrive_whole_and_in_order_in_both_directions_at_the_same_time() {
    frames_arrive_by(ClusterTls::Auto);
}

#[test]
fn they_do_so_on_an_encrypted_link_too() {
    frames_arrive_by(ClusterTls::Required);
}

#[test]
fn a_node_that_demands_encryption_takes_no_other_link_and_one_that_does_not_takes_both() {
    on_executor(|pulse| async move {
        let node = |id, tls| Node::with(id, 0, SECRET, tls, &pulse);
        let (off, auto) = (node(1, ClusterTls::Off), node(2, ClusterTls::Auto));
        let required = node(3, ClusterTls::Required);
        assert!(off.dial(&required, 3, Purpose::Replication).await.is_err());
        assert!(required.dial(&off, 1, Purpose::Replication).await.is_err(), "no fallback to plaintext");
        let dialed = required.dial(&auto, 2, Purpose::Replication).await.expect("welcome");
        dialed.send(vec![Bytes::from_static(b"hidden")]).await.expect("sent");
        assert_eq!(auto.arrival().await.recv().await.expect("a frame"), &b"hidden"[..]);
        assert!(off.dial(&auto, 2, Purpose::Replication).await.is_ok());
        auto.dial(&required, 3, Purpose::Replication).await.expect("auto encrypts if the peer requires it");
        let stranger = Node::with(4, 0, b"another secret, as long", ClusterTls::Required, &pulse);
        assert!(matches!(stranger.dial(&auto, 2, Purpose::Replication).await, Err(LinkError::NotProved)));
    });
}

fn frames_arrive_by(tls: ClusterTls) {
    on_executor(move |pulse| async move {
        let (one, two) = linked_by(tls, &pulse).await;
        assert_eq!((one.peer(), two.peer()), (BrokerId(2), BrokerId(1)));
        let sizes = [0, 1, 100, (64 << 10) - 8, (64 << 10) - 7, 300 << 10, 3, 2 * REQUEST_BYTES_MAX, 7];
        let send_all = |link: Rc<Link>| async move {
            for size in sizes {
                let whole = pattern(size);
                let (head, tail) = (whole.slice(..size / 3), whole.slice(size / 3..));
                link.send(vec![head, tail]).await.expect("sent");
            }
        };
        runtime::spawn(send_all(one.clone()));
        runtime::spawn(send_all(two.clone()));
        for size in sizes {
            assert_eq!(one.recv().await.expect("a frame"), pattern(size));
            assert_eq!(two.recv().await.expect("a frame"), pattern(size));
        }
    });
}

#[test]
fn a_frame_that_one_side_would_refuse_by_its_settings_passes_and_one_that_nobody_takes_leaves_the_link_open()
{
    on_executor(|pulse| async move {
        let (dialed, accepted) = linked(&pulse).await;
        assert!(dialed.limits().is_said && dialed.limits().there == PAYLOAD_BYTES_MAX);
        // Larger than the limit derived from the acceptor's socket.request.max.bytes.
        let large = pattern(2 * REQUEST_BYTES_MAX + 1);
        let sent = (dialed.clone(), large.clone());
        runtime::spawn(async move { sent.0.send(vec![sent.1]).await.expect("sent") });
        assert_eq!(accepted.recv().await.expect("a frame"), large);

        // The dialer advertises no limit, so the settings apply. Only the frame fails, not the link.
        let refused = accepted.send(vec![large]).await;
        assert!(matches!(refused, Err(LinkError::TooLarge { .. })), "{refused:?}");
        accepted.send(vec![Bytes::from_static(b"next")]).await.expect("sent");
        assert_eq!(dialed.recv().await.expect("a frame"), &b"next"[..]);
    });
}

/// Accepts one link like an older node that advertises no limit, and reads until EOF.
fn silent_acceptor(listener: TcpListener) -> Vec<u8> {
    let (mut stream, _) = listener.accept().expect("a connection");
    let mut hello = [0; OPENING_BYTES];
    stream.read_exact(&mut hello).expect("a hello");
    let challenge = Challenge {
        format_version: 2,
        from: BrokerId(2),
        tls: TlsSupport::Unstated,
        payload_bytes_max: 0,
        cluster_id: Uuid::nil(),
        nonce: handshake::nonce(),
    };
    let challenge = challenge.encode();
    stream.write_all(&challenge).expect("sent");
    let mut proof = [0; 32];
    stream.read_exact(&mut proof).expect("a proof");
    let secret = Secret::new(SECRET).expect("long enough");
    let transcript = Transcript { hello, challenge, key: Vec::new() };
    transcript.check_proof(&secret, &proof).expect("the secret is known");
    stream.write_all(&transcript.welcome(&secret, Verdict::Welcome)).expect("sent");
    let mut received = Vec::new();
    let _ = stream.read_to_end(&mut received);
    received
}

#[test]
fn a_node_of_an_older_version_is_sent_no_larger_frames_than_it_takes() {
    on_executor(|pulse| async move {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address =
            HostPort { host: "127.0.0.1".into(), port: listener.local_addr().expect("bound").port() };
        let acceptor = std::thread::spawn(move || silent_acceptor(listener));
        let node = Node::new(1, SECRET, &pulse);
        let link = node.cluster.dial(BrokerId(2), &address, Purpose::Replication).await.expect("welcome");
        assert!(!link.limits().is_said);
        let refused = link.send(vec![pattern(2 * REQUEST_BYTES_MAX + 1)]).await;
        assert!(matches!(refused, Err(LinkError::TooLarge { .. })), "{refused:?}");
        link.send(vec![Bytes::from_static(b"passes")]).await.expect("sent");
        link.close();
        drop(link);
        assert!(acceptor.join().expect("it has ended").ends_with(b"passes"));
    });
}

#[test]
fn a_link_for_replication_goes_on_to_the_shard_that_has_the_dialing_ones_number() {
    on_executor(|pulse| async move {
        let (one, two) = (Node::at(1, 1, SECRET, &pulse), Node::at(2, 0, SECRET, &pulse));
        // Shard 1 of node 2, which is never dialed directly.
        let second = Node::at(2, 1, SECRET, &pulse);
        let (handed, there) = (Rc::new(Cell::new(None)), Rc::clone(&second.cluster));
        let seen = Rc::clone(&handed);
        two.cluster.share(2, move |shard, moved| {
            seen.set(Some(shard));
            there.adopt(moved);
        });
        let dialed = one.dial(&two, 2, Purpose::Replication).await.expect("welcome");
        let accepted = second.arrival().await;
        assert_eq!((handed.get(), accepted.peer()), (Some(ShardId(1)), BrokerId(1)));
        dialed.send(vec![Bytes::from_static(b"there")]).await.expect("sent");
        accepted.send(vec![Bytes::from_static(b"and back")]).await.expect("sent");
        assert_eq!(accepted.recv().await.expect("a frame"), &b"there"[..]);
        assert_eq!(dialed.recv().await.expect("a frame"), &b"and back"[..]);

        // A link that is accepted on the right shard stays there.
        let near = Node::at(3, 2, SECRET, &pulse);
        near.dial(&two, 2, Purpose::Replication).await.expect("welcome");
        assert_eq!(two.arrival().await.peer(), BrokerId(3));
    });
}

#[test]
fn a_receive_that_is_given_up_loses_nothing() {
    on_executor(|pulse| async move {
        let (one, two) = linked(&pulse).await;
        for _ in 0..3 {
            assert!(runtime::timeout(Duration::from_millis(1), two.recv()).await.is_none());
        }
        let large = pattern(REQUEST_BYTES_MAX);
        let sent = one.clone();
        let frame = large.clone();
        runtime::spawn(async move { sent.send(vec![frame]).await.expect("sent") });
        let received = loop {
            if let Some(received) = runtime::timeout(Duration::from_micros(50), two.recv()).await {
                break received;
            }
        };
        assert_eq!(received.expect("a frame"), large);
    });
}

#[test]
fn who_does_not_know_the_secret_gets_no_link_whichever_side_it_is() {
    on_executor(|pulse| async move {
        let (honest, stranger) =
            (Node::new(1, SECRET, &pulse), Node::new(2, b"the secret of somebody else", &pulse));
        for (from, to, id) in [(&stranger, &honest, 1), (&honest, &stranger, 2)] {
            let refused = from.dial(to, id, Purpose::Replication).await;
            assert!(matches!(refused, Err(LinkError::NotProved)), "{:?}", refused.err());
            assert!(to.arrivals.borrow_mut().try_recv().is_err());
        }
    });
}

#[test]
fn nodes_of_other_clusters_wrong_nodes_and_purposes_that_nobody_serves_are_refused_by_name() {
    on_executor(|pulse| async move {
        let (one, two) = (Node::new(1, SECRET, &pulse), Node::new(2, SECRET, &pulse));
        let verdict = |outcome: Result<Rc<Link>, LinkError>| match outcome {
            Err(LinkError::Refused(verdict)) => verdict,
            other => panic!("{:?}", other.err()),
        };
        assert_eq!(verdict(one.dial(&two, 3, Purpose::Replication).await), Verdict::OtherNode);
        assert_eq!(verdict(one.dial(&two, 2, Purpose::Quorum).await), Verdict::NotServed);
        assert_eq!(verdict(one.dial(&one, 1, Purpose::Replication).await), Verdict::OtherNode);
        one.cluster.know(Uuid::from_u128(1));
        assert!(one.dial(&two, 2, Purpose::Replication).await.is_ok(), "a nil cluster id matches any");
        two.cluster.know(Uuid::from_u128(2));
        assert_eq!(verdict(one.dial(&two, 2, Purpose::Replication).await), Verdict::OtherCluster);
    });
}

#[test]
fn the_end_of_one_side_ends_what_the_other_waits_for_and_a_new_link_can_be_opened() {
    on_executor(|pulse| async move {
        let (one, two) = (Node::new(1, SECRET, &pulse), Node::new(2, SECRET, &pulse));
        for _ in 0..3 {
            let dialed = one.dial(&two, 2, Purpose::Replication).await.expect("welcome");
            let accepted = two.arrival().await;
            dialed.send(vec![Bytes::from_static(b"last words")]).await.expect("sent");
            dialed.close();
            assert_eq!(accepted.recv().await.expect("a frame"), &b"last words"[..]);
            assert!(matches!(accepted.recv().await, Err(LinkError::Closed)));
            assert!(accepted.is_closed());
            assert!(dialed.send(vec![Bytes::from_static(b"x")]).await.is_err());
        }
    });
}

fn hello_to_node_1() -> [u8; OPENING_BYTES] {
    let (from, to, nonce) = (BrokerId(9), BrokerId(1), handshake::nonce());
    Hello { purpose: Purpose::Replication, from, to, shard: 0, cluster_id: Uuid::nil(), nonce }.encode()
}

/// Authenticates as a dialer, and then sends raw `bytes`.
fn after_handshake(address: SocketAddr, bytes: &[u8]) {
    let mut stream = StdStream::connect(address).expect("connected");
    let hello = hello_to_node_1();
    stream.write_all(&hello).expect("sent");
    let mut challenge = [0; OPENING_BYTES];
    stream.read_exact(&mut challenge).expect("a challenge");
    Challenge::decode(&challenge).expect("well-formed");
    let transcript = Transcript { hello, challenge, key: Vec::new() };
    stream.write_all(&transcript.proof(&Secret::new(SECRET).expect("long enough"))).expect("sent");
    stream.write_all(bytes).expect("sent");
    // Wait for the node to close the connection.
    let mut rest = Vec::new();
    let _ = stream.read_to_end(&mut rest);
}

#[test]
fn an_oversized_length_and_a_wrong_checksum_end_the_link_before_anything_is_allocated_for_them() {
    on_executor(|pulse| async move {
        let node = Node::new(1, SECRET, &pulse);
        let oversized = [0xff; 8].to_vec();
        let mut damaged = header(&[Bytes::from_static(b"abc")]).to_vec();
        damaged.extend(b"abd");
        for (bytes, problem) in [(oversized, "exceeds the limit"), (damaged, "checksum")] {
            let address = node.socket_address();
            let peer = std::thread::spawn(move || after_handshake(address, &bytes));
            let link = node.arrival().await;
            let error = link.recv().await.expect_err("garbage").to_string();
            assert!(error.contains(problem), "{error}");
            assert!(link.is_closed());
            drop(link);
            peer.join().expect("the connection has ended");
        }
    });
}

#[test]
fn whoever_speaks_something_else_is_sent_away_without_an_answer() {
    on_executor(|pulse| async move {
        let node = Node::new(1, SECRET, &pulse);
        let address = node.socket_address();
        let strangers = std::thread::spawn(move || {
            let mut request = b"GET / HTTP/1.1\r\n\r\n".to_vec();
            request.resize(OPENING_BYTES, b' ');
            let mut stream = StdStream::connect(address).expect("connected");
            stream.write_all(&request).expect("sent");
            let mut answer = Vec::new();
            let _ = stream.read_to_end(&mut answer);
            answer
        });
        while node.cluster.counters.refused.get() == 0 {
            runtime::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(strangers.join().expect("ended"), b"");
        let link = Node::new(2, SECRET, &pulse).dial(&node, 1, Purpose::Replication).await;
        assert!(link.is_ok(), "others are not affected");
    });
}

#[test]
fn a_peer_that_disconnects_during_the_handshake_is_not_counted_as_rejected() {
    on_executor(|pulse| async move {
        let node = Node::new(1, SECRET, &pulse);
        let address = node.socket_address();
        let hello = hello_to_node_1();
        let (done, mut finished) = mpsc::unbounded_channel();
        let peers = std::thread::spawn(move || {
            for sent in [&[][..], &hello[..1], &hello, &[super::cipher::FIRST_BYTE]] {
                let mut stream = StdStream::connect(address).expect("connected");
                stream.write_all(sent).expect("sent");
                stream.shutdown(std::net::Shutdown::Write).expect("half closed");
                stream.read_to_end(&mut Vec::new()).expect("closed by the node");
            }
            done.send(()).expect("the test waits");
        });
        finished.recv().await;
        peers.join().expect("ended");
        assert_eq!(node.cluster.counters.refused.get(), 0);
    });
}
