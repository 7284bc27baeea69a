//! `cluster_tls = "auto"` between hosts, where the TLS handshake fails.

use std::net::Shutdown;
use std::thread;

use super::*;
use crate::cluster::cipher::TLS_FIRST_BYTE;

/// A loopback address that counts as another host, because connections to it come from 127.0.0.1.
const OTHER_HOST: &str = "127.0.0.2";

fn listener_on_other_host() -> (TcpListener, HostPort) {
    let listener = TcpListener::bind((OTHER_HOST, 0)).expect("a free port");
    let port = listener.local_addr().expect("bound").port();
    (listener, HostPort { host: OTHER_HOST.into(), port })
}

#[derive(Clone, Copy)]
enum Fault {
    None,
    StallsTls,
    ClosesTls,
}

/// A proxy in front of a node.
fn proxy(node: &Node, fault: Fault) -> HostPort {
    let (listener, address) = listener_on_other_host();
    let target = node.socket_address();
    thread::spawn(move || {
        let mut stalled = Vec::new();
        for client in listener.incoming().flatten() {
            let mut first = [0];
            let is_tls = client.peek(&mut first).is_ok() && first == [TLS_FIRST_BYTE];
            match fault {
                Fault::StallsTls if is_tls => stalled.push(client),
                Fault::ClosesTls if is_tls => drop(client),
                _ => {
                    let server = StdStream::connect(target).expect("connected");
                    forward(&client, &server);
                    forward(&server, &client);
                }
            }
        }
    });
    address
}

fn forward(from: &StdStream, to: &StdStream) {
    let [mut from, mut to] = [from, to].map(|stream| stream.try_clone().expect("a descriptor"));
    thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Write);
    });
}

/// A node of an earlier release, which closes a TLS handshake and then accepts one plaintext link.
fn earlier_release() -> HostPort {
    let (listener, address) = listener_on_other_host();
    thread::spawn(move || {
        let (mut tls, _) = listener.accept().expect("a connection");
        tls.read_exact(&mut [0; OPENING_BYTES]).expect("a ClientHello");
        drop(tls);
        legacy_acceptor(listener)
    });
    address
}

async fn dial(from: &Node, address: &HostPort) -> Result<(), LinkError> {
    from.cluster.dial(BrokerId(2), address, Purpose::Replication).await.map(drop)
}

#[test]
fn a_broken_tls_handshake_never_downgrades_a_link_to_a_node_that_supports_encryption() {
    on_executor(|signal| async move {
        let (first, second) = (Node::new(1, SECRET, &signal), Node::new(2, SECRET, &signal));
        let stalled = dial(&first, &proxy(&second, Fault::StallsTls)).await;
        assert!(matches!(stalled, Err(LinkError::TimedOut)), "{stalled:?}");
        let closed = dial(&first, &proxy(&second, Fault::ClosesTls)).await;
        assert!(matches!(closed, Err(LinkError::Downgrade(_))), "{closed:?}");
        assert_eq!(second.cluster.counters.accepted.get(), 0);
        dial(&first, &proxy(&second, Fault::None)).await.expect("an encrypted link");
    });
}

#[test]
fn a_node_that_has_disabled_tls_is_still_reachable() {
    on_executor(|signal| async move {
        let (first, before) = (Node::new(1, SECRET, &signal), Node::new(2, SECRET, &signal));
        dial(&first, &proxy(&before, Fault::None)).await.expect("an encrypted link");
        let after = Node::with_tls(2, 0, SECRET, ClusterTls::Off, &signal);
        dial(&first, &proxy(&after, Fault::None)).await.expect("a plaintext link");
    });
}

#[test]
fn a_node_of_an_earlier_release_gets_plaintext_unless_it_has_used_tls_before() {
    on_executor(|signal| async move {
        let first = Node::new(1, SECRET, &signal);
        dial(&first, &earlier_release()).await.expect("a plaintext link");
        let second = Node::with_tls(2, 0, SECRET, ClusterTls::Required, &signal);
        second.dial(&first, 1, Purpose::Replication).await.expect("an encrypted link");
        let result = dial(&first, &earlier_release()).await;
        assert!(matches!(result, Err(LinkError::Downgrade(_))), "{result:?}");
    });
}
