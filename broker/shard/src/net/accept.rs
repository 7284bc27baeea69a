//! Accepts Kafka client connections on a shard's listening socket.

use std::io;
use std::net::TcpListener as StdListener;
use std::rc::Rc;

use broker_runtime::{TcpListener, descriptors};
use broker_transport::net::listener::{ListenerHandle, ListenerId, accept};
use broker_transport::net::socket;
use socket2::Socket;

use super::connection::serve;
use super::table::{Net, RejectReason};

/// Listens on the socket and serves every connection until `stop` is called on the result. Call it on the
/// shard's executor.
pub fn listen(net: Rc<Net>, socket: StdListener, backlog: u32, id: ListenerId) -> io::Result<ListenerHandle> {
    let socket = Socket::from(socket);
    let listener = TcpListener::listen(socket.try_clone()?, backlog)?;
    broker_runtime::spawn(accept_loop(net, listener, id));
    Ok(ListenerHandle::new(socket))
}

async fn accept_loop(net: Rc<Net>, mut listener: TcpListener, id: ListenerId) {
    while let Some((stream, peer)) = accept(&mut listener).await {
        net.progress_signal.record_progress();
        if descriptors::is_reserved(&stream) {
            net.record_rejection(peer, RejectReason::NoDescriptor);
            continue;
        }
        if socket::configure(&stream).is_err() {
            continue;
        }
        broker_runtime::spawn(serve(net.clone(), stream, peer, id));
    }
}
