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
use broker_runtime::{self as runtime, ProgressSignal, ShardWatchdog, spawn_executor};
use bytes::Bytes;
use coord::types::BrokerId;
use tokio::sync::mpsc;
use uuid::Uuid;

use super::cipher::LinkKeys;
use super::error::HandshakeVerdict;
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
    accepted_links: RefCell<mpsc::UnboundedReceiver<Rc<Link>>>,
}

impl Node {
    /// A node that accepts replication links.
    fn new(id: i32, secret: &[u8], signal: &Arc<ProgressSignal>) -> Node {
        Self::on_shard(id, 0, secret, signal)
    }

    /// Like `new`, for the given shard of the node.
    fn on_shard(id: i32, shard: usize, secret: &[u8], signal: &Arc<ProgressSignal>) -> Node {
        Self::with_tls(id, shard, secret, ClusterTls::Auto, signal)
    }

    fn with_tls(id: i32, shard: usize, secret: &[u8], tls: ClusterTls, signal: &Arc<ProgressSignal>) -> Node {
        let listeners = bind(&HostPort { host: "127.0.0.1".into(), port: 0 }, 1).expect("a free port");
        let address = listeners.address;
        let host_port = HostPort { host: "127.0.0.1".into(), port: address.port() };
        let secret = Secret::new(secret).expect("long enough");
        let keys = (tls != ClusterTls::Off).then(|| LinkKeys::new().expect("a key"));
        let info = ClusterInfo {
            node_id: BrokerId(id),
            secret,
            tls,
            keys,
            tls_peers: Default::default(),
            first_dialer: Default::default(),
            address,
            advertised: host_port.clone(),
        };
        let budget = Budget::new(64 << 20);
        let cluster = Cluster::new(Some(info), ShardId(shard), REQUEST_BYTES_MAX, budget, signal.clone());
        listen(&cluster, listeners.into_parts().0.remove(0)).expect("listening");
        let (sender, accepted_links) = mpsc::unbounded_channel();
        cluster.serve(Purpose::Replication, move |link| drop(sender.send(link)));
        Node { cluster, address: host_port, accepted_links: RefCell::new(accepted_links) }
    }

    async fn accept(&self) -> Rc<Link> {
        poll_fn(|cx| self.accepted_links.borrow_mut().poll_recv(cx)).await.expect("a link")
    }

    async fn dial(&self, to: &Node, id: i32, purpose: Purpose) -> Result<Rc<Link>, LinkError> {
        self.cluster.dial(BrokerId(id), &to.address, purpose).await
    }

    fn socket_address(&self) -> SocketAddr {
        format!("127.0.0.1:{}", self.address.port).parse().expect("an address")
    }
}

/// Runs `test` on an executor with a shard watchdog.
fn on_executor<F, Fut>(test: F)
where
    F: FnOnce(Arc<ProgressSignal>) -> Fut + Send + 'static,
    Fut: Future<Output = ()> + 'static,
{
    let signal: Arc<ProgressSignal> = Arc::default();
    let watchdog = ShardWatchdog::start(vec![signal.clone()]).expect("a thread");
    let executor = spawn_executor(Default::default(), move || async move {
        runtime::spawn(signal.clone().run());
        let work = signal.begin_work();
        test(signal.clone()).await;
        drop(work);
    });
    executor.expect("an executor").join().expect("the test passes");
    drop(watchdog);
}

/// Returns both ends of a link between two new nodes.
async fn link_pair(signal: &Arc<ProgressSignal>) -> (Rc<Link>, Rc<Link>) {
    link_pair_with_tls(ClusterTls::Auto, signal).await
}

async fn link_pair_with_tls(tls: ClusterTls, signal: &Arc<ProgressSignal>) -> (Rc<Link>, Rc<Link>) {
    let (first, second) =
        (Node::with_tls(1, 0, SECRET, tls, signal), Node::with_tls(2, 0, SECRET, tls, signal));
    let dialed = first.dial(&second, 2, Purpose::Replication).await.expect("accepted");
    (dialed, second.accept().await)
}

/// Test data whose bytes depend on their position.
fn pattern(length: usize) -> Bytes {
    (0..length).map(|index| (index % 251) as u8).collect::<Vec<u8>>().into()
}

#[test]
fn frames_of_all_sizes_arrive_intact_and_in_order_in_both_directions() {
    assert_frames_arrive(ClusterTls::Auto);
}

#[test]
fn frames_arrive_intact_and_in_order_over_tls() {
    assert_frames_arrive(ClusterTls::Required);
}

#[test]
fn tls_required_rejects_plaintext_links_and_auto_accepts_both() {
    on_executor(|signal| async move {
        let node = |id, tls| Node::with_tls(id, 0, SECRET, tls, &signal);
        let (off, auto) = (node(1, ClusterTls::Off), node(2, ClusterTls::Auto));
        let required = node(3, ClusterTls::Required);
        assert!(off.dial(&required, 3, Purpose::Replication).await.is_err());
        assert!(required.dial(&off, 1, Purpose::Replication).await.is_err(), "no fallback to plaintext");
        let dialed = required.dial(&auto, 2, Purpose::Replication).await.expect("accepted");
        dialed.send(vec![Bytes::from_static(b"hidden")]).await.expect("sent");
        assert_eq!(auto.accept().await.recv().await.expect("a frame"), &b"hidden"[..]);
        assert!(off.dial(&auto, 2, Purpose::Replication).await.is_ok());
        auto.dial(&required, 3, Purpose::Replication).await.expect("auto encrypts if the peer requires it");
        let impostor = Node::with_tls(4, 0, b"another secret, as long", ClusterTls::Required, &signal);
        assert!(matches!(
            impostor.dial(&auto, 2, Purpose::Replication).await,
            Err(LinkError::AuthenticationFailed)
        ));
    });
}

fn assert_frames_arrive(tls: ClusterTls) {
    on_executor(move |signal| async move {
        let (first, second) = link_pair_with_tls(tls, &signal).await;
        assert_eq!((first.peer(), second.peer()), (BrokerId(2), BrokerId(1)));
        let exact_fit = super::link::RECEIVE_BYTES - super::frame::HEADER_BYTES;
        let sizes = [0, 1, 100, exact_fit, exact_fit + 1, 300 << 10, 3, 2 * REQUEST_BYTES_MAX, 7];
        let send_all = |link: Rc<Link>| async move {
            for size in sizes {
                let payload = pattern(size);
                let (head, tail) = (payload.slice(..size / 3), payload.slice(size / 3..));
                link.send(vec![head, tail]).await.expect("sent");
            }
        };
        runtime::spawn(send_all(first.clone()));
        runtime::spawn(send_all(second.clone()));
        for size in sizes {
            assert_eq!(first.recv().await.expect("a frame"), pattern(size));
            assert_eq!(second.recv().await.expect("a frame"), pattern(size));
        }
    });
}

#[test]
fn the_advertised_limit_overrides_settings_and_an_oversized_frame_leaves_the_link_open() {
    on_executor(|signal| async move {
        let (dialed, accepted) = link_pair(&signal).await;
        assert!(dialed.limits().is_advertised && dialed.limits().peer == PAYLOAD_BYTES_MAX);
        // Larger than the limit derived from the acceptor's socket.request.max.bytes.
        let large = pattern(2 * REQUEST_BYTES_MAX + 1);
        let sent = (dialed.clone(), large.clone());
        runtime::spawn(async move { sent.0.send(vec![sent.1]).await.expect("sent") });
        assert_eq!(accepted.recv().await.expect("a frame"), large);

        // The dialer advertises no limit, so the settings apply. Only the frame fails, not the link.
        let result = accepted.send(vec![large]).await;
        assert!(matches!(result, Err(LinkError::TooLarge { .. })), "{result:?}");
        accepted.send(vec![Bytes::from_static(b"next")]).await.expect("sent");
        assert_eq!(dialed.recv().await.expect("a frame"), &b"next"[..]);
    });
}

/// Accepts one link like an older node that advertises no limit, and reads until EOF.
fn legacy_acceptor(listener: TcpListener) -> Vec<u8> {
    let (mut stream, _) = listener.accept().expect("a connection");
    let mut hello = [0; OPENING_BYTES];
    stream.read_exact(&mut hello).expect("a hello");
    let challenge = Challenge {
        format_version: 2,
        from: BrokerId(2),
        tls: TlsSupport::Unknown,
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
    stream.write_all(&transcript.welcome(&secret, HandshakeVerdict::Accepted)).expect("sent");
    let mut received = Vec::new();
    let _ = stream.read_to_end(&mut received);
    received
}

#[test]
fn frames_to_an_older_node_respect_its_assumed_limit() {
    on_executor(|signal| async move {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address =
            HostPort { host: "127.0.0.1".into(), port: listener.local_addr().expect("bound").port() };
        let acceptor = std::thread::spawn(move || legacy_acceptor(listener));
        let node = Node::new(1, SECRET, &signal);
        let link = node.cluster.dial(BrokerId(2), &address, Purpose::Replication).await.expect("accepted");
        assert!(!link.limits().is_advertised);
        let result = link.send(vec![pattern(2 * REQUEST_BYTES_MAX + 1)]).await;
        assert!(matches!(result, Err(LinkError::TooLarge { .. })), "{result:?}");
        link.send(vec![Bytes::from_static(b"passes")]).await.expect("sent");
        link.close();
        drop(link);
        assert!(acceptor.join().expect("no panic").ends_with(b"passes"));
    });
}

#[test]
fn a_replication_link_moves_to_the_shard_with_the_dialers_shard_id() {
    on_executor(|signal| async move {
        let (dialer, acceptor) =
            (Node::on_shard(1, 1, SECRET, &signal), Node::on_shard(2, 0, SECRET, &signal));
        // Shard 1 of node 2, which is never dialed directly.
        let shard_1 = Node::on_shard(2, 1, SECRET, &signal);
        let (target_shard, shard_1_cluster) = (Rc::new(Cell::new(None)), Rc::clone(&shard_1.cluster));
        let seen = Rc::clone(&target_shard);
        acceptor.cluster.enable_handover(2, move |shard, moved| {
            seen.set(Some(shard));
            shard_1_cluster.adopt(moved);
        });
        let dialed = dialer.dial(&acceptor, 2, Purpose::Replication).await.expect("accepted");
        let accepted = shard_1.accept().await;
        assert_eq!((target_shard.get(), accepted.peer()), (Some(ShardId(1)), BrokerId(1)));
        dialed.send(vec![Bytes::from_static(b"there")]).await.expect("sent");
        accepted.send(vec![Bytes::from_static(b"and back")]).await.expect("sent");
        assert_eq!(accepted.recv().await.expect("a frame"), &b"there"[..]);
        assert_eq!(dialed.recv().await.expect("a frame"), &b"and back"[..]);

        // A link that is accepted on the right shard stays there.
        let matching = Node::on_shard(3, 2, SECRET, &signal);
        matching.dial(&acceptor, 2, Purpose::Replication).await.expect("accepted");
        assert_eq!(acceptor.accept().await.peer(), BrokerId(3));
    });
}

#[test]
fn recv_is_cancel_safe() {
    on_executor(|signal| async move {
        let (first, second) = link_pair(&signal).await;
        for _ in 0..3 {
            assert!(runtime::timeout(Duration::from_millis(1), second.recv()).await.is_none());
        }
        let large = pattern(REQUEST_BYTES_MAX);
        let sender = first.clone();
        let frame = large.clone();
        runtime::spawn(async move { sender.send(vec![frame]).await.expect("sent") });
        let received = loop {
            if let Some(received) = runtime::timeout(Duration::from_micros(50), second.recv()).await {
                break received;
            }
        };
        assert_eq!(received.expect("a frame"), large);
    });
}

#[test]
fn a_wrong_secret_on_either_side_fails_authentication() {
    on_executor(|signal| async move {
        let (honest, impostor) =
            (Node::new(1, SECRET, &signal), Node::new(2, b"a different cluster's secret", &signal));
        for (from, to, id) in [(&impostor, &honest, 1), (&honest, &impostor, 2)] {
            let result = from.dial(to, id, Purpose::Replication).await;
            assert!(matches!(result, Err(LinkError::AuthenticationFailed)), "{:?}", result.err());
            assert!(to.accepted_links.borrow_mut().try_recv().is_err());
        }
    });
}

#[test]
fn a_wrong_cluster_node_or_purpose_is_rejected_with_its_verdict() {
    on_executor(|signal| async move {
        let (first, second) = (Node::new(1, SECRET, &signal), Node::new(2, SECRET, &signal));
        let verdict = |outcome: Result<Rc<Link>, LinkError>| match outcome {
            Err(LinkError::RejectedByPeer(verdict)) => verdict,
            other => panic!("{:?}", other.err()),
        };
        assert_eq!(verdict(first.dial(&second, 3, Purpose::Replication).await), HandshakeVerdict::WrongNode);
        assert!(first.dial(&second, 2, Purpose::Quorum).await.is_err_and(|error| error.is_not_served()));
        assert_eq!(verdict(first.dial(&first, 1, Purpose::Replication).await), HandshakeVerdict::WrongNode);
        first.cluster.set_cluster_id(Uuid::from_u128(1));
        assert!(first.dial(&second, 2, Purpose::Replication).await.is_ok(), "a nil cluster id matches any");
        second.cluster.set_cluster_id(Uuid::from_u128(2));
        assert_eq!(
            verdict(first.dial(&second, 2, Purpose::Replication).await),
            HandshakeVerdict::WrongCluster
        );
    });
}

#[test]
fn closing_a_link_fails_the_peers_receive_and_allows_a_new_link() {
    on_executor(|signal| async move {
        let (first, second) = (Node::new(1, SECRET, &signal), Node::new(2, SECRET, &signal));
        for _ in 0..3 {
            let dialed = first.dial(&second, 2, Purpose::Replication).await.expect("accepted");
            let accepted = second.accept().await;
            dialed.send(vec![Bytes::from_static(b"last frame")]).await.expect("sent");
            dialed.close();
            assert_eq!(accepted.recv().await.expect("a frame"), &b"last frame"[..]);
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
fn send_after_handshake(address: SocketAddr, bytes: &[u8]) {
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
fn an_oversized_length_or_a_wrong_checksum_closes_the_link() {
    on_executor(|signal| async move {
        let node = Node::new(1, SECRET, &signal);
        let oversized = [0xff; 8].to_vec();
        let mut damaged = header(&[Bytes::from_static(b"abc")]).to_vec();
        damaged.extend(b"abd");
        for (bytes, expected) in [(oversized, "exceeds the limit"), (damaged, "checksum")] {
            let address = node.socket_address();
            let peer = std::thread::spawn(move || send_after_handshake(address, &bytes));
            let link = node.accept().await;
            let error = link.recv().await.expect_err("garbage").to_string();
            assert!(error.contains(expected), "{error}");
            assert!(link.is_closed());
            drop(link);
            peer.join().expect("the connection has ended");
        }
    });
}

#[test]
fn a_client_of_another_protocol_is_disconnected_without_a_response() {
    on_executor(|signal| async move {
        let node = Node::new(1, SECRET, &signal);
        let address = node.socket_address();
        let client = std::thread::spawn(move || {
            let mut request = b"GET / HTTP/1.1\r\n\r\n".to_vec();
            request.resize(OPENING_BYTES, b' ');
            let mut stream = StdStream::connect(address).expect("connected");
            stream.write_all(&request).expect("sent");
            let mut response = Vec::new();
            let _ = stream.read_to_end(&mut response);
            response
        });
        while node.cluster.counters.rejected.get() == 0 {
            runtime::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(client.join().expect("ended"), b"");
        let link = Node::new(2, SECRET, &signal).dial(&node, 1, Purpose::Replication).await;
        assert!(link.is_ok(), "others are not affected");
    });
}

#[test]
fn a_peer_that_disconnects_during_the_handshake_is_not_counted_as_rejected() {
    on_executor(|signal| async move {
        let node = Node::new(1, SECRET, &signal);
        let address = node.socket_address();
        let hello = hello_to_node_1();
        let (done, mut finished) = mpsc::unbounded_channel();
        let peers = std::thread::spawn(move || {
            for sent in [&[][..], &hello[..1], &hello, &[super::cipher::TLS_FIRST_BYTE]] {
                let mut stream = StdStream::connect(address).expect("connected");
                stream.write_all(sent).expect("sent");
                stream.shutdown(std::net::Shutdown::Write).expect("half closed");
                stream.read_to_end(&mut Vec::new()).expect("closed by the node");
            }
            done.send(()).expect("the receiver is alive");
        });
        finished.recv().await;
        peers.join().expect("ended");
        assert_eq!(node.cluster.counters.rejected.get(), 0);
    });
}
