//! Accepts ZooKeeper clients on `zookeeper_listen`, with one socket per shard, and enforces the per-address
//! connection limit.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener as StdListener};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use broker_config::{Config, HostPort};
use broker_engine::node::Error;
use broker_runtime::{self as runtime, TcpListener, descriptors};
use broker_transport::net::listener::{Accepting, Listeners, accept, bind, bind_at_once};
use broker_transport::net::{resolver, socket};
use socket2::Socket;

use super::connection::serve;
use crate::shard::Shard;

const LOGGER: &str = "broker::znodes::listener";

/// Binds the sockets. Returns `None` if the port is disabled, or if it is in use and was not configured
/// explicitly.
///
/// # Errors
/// An explicitly configured port cannot be bound.
pub fn listen_for(config: &Config, shards: usize) -> Result<Option<Listeners>, Error> {
    let Some((address, is_asked_for)) = config.zookeeper_address() else { return Ok(None) };
    if is_asked_for {
        return bind(&address, shards).map(Some).map_err(|e| Error::listen("zookeeper_listen", &address, e));
    }
    match bind_at_once(&address, shards) {
        Ok(listeners) => Ok(Some(listeners)),
        Err(error) => {
            broker_log::warn!(
                %address,
                %error,
                "the ZooKeeper port is unavailable, probably in use by another broker or a ZooKeeper server; ZooKeeper clients and tools with --zookeeper \
                 cannot reach this broker until it is free; set zookeeper_listen to another address or to \"off\""
            );
            Ok(None)
        }
    }
}

/// The interval between attempts to bind a port that is in use.
const TAKE_OVER_PAUSE: Duration = Duration::from_secs(1);

/// Keeps trying to bind an implicit port that was in use at startup, so that this broker serves its clients
/// once the current holder stops. Runs on one shard.
pub async fn take_over(shard: Rc<Shard>) {
    let Some((address, false)) = shard.config().zookeeper_address() else { return };
    while shard.broker.zookeeper_address.get().is_none() && !shard.is_closing.get() {
        runtime::sleep(TAKE_OVER_PAUSE).await;
        // Binding to a name would resolve it on the shard's thread.
        let Ok(resolved) = resolver::resolve(&address.host, address.port).await else { continue };
        let numeric = |one: &SocketAddr| HostPort { host: one.ip().to_string(), port: one.port() };
        let bound = resolved.iter().find_map(|one| bind_at_once(&numeric(one), shard.count()).ok());
        let Some(listeners) = bound else { continue };
        let address = listeners.address;
        let (sockets, held) = listeners.into_parts();
        shard.znodes.hold(held);
        let _ = shard.broker.zookeeper_address.set(address);
        for (target, socket) in shard.mesh.shards().zip(sockets) {
            shard.mesh.tell(target, move |there| {
                if let Err(error) = listen(there, socket) {
                    broker_log::warn!(%error, "cannot listen for ZooKeeper clients");
                }
            });
        }
        broker_log::info!(%address, "now listening for ZooKeeper clients");
    }
}

/// Listens on the socket and serves every connection until the shard stops listening. Call it on the shard's
/// executor.
pub fn listen(shard: &Rc<Shard>, socket: StdListener) -> io::Result<()> {
    listen_as(shard, socket, false)
}

/// Listens for [other local clusters](super::chroots) that share the ZooKeeper port, for as long as the file
/// is open.
pub fn listen_privately(shard: &Rc<Shard>, registry: &Path) -> io::Result<File> {
    let socket = StdListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = socket.local_addr()?.port();
    listen_as(shard, socket, true)?;
    super::chroots::register(registry, port, &shard.config().zookeeper_kafka_chroot)
}

fn listen_as(shard: &Rc<Shard>, socket: StdListener, is_private: bool) -> io::Result<()> {
    let socket = Socket::from(socket);
    let listener = TcpListener::listen(socket.try_clone()?, shard.config().socket_listen_backlog_size)?;
    runtime::spawn(accept_all(Rc::clone(shard), listener, is_private));
    shard.znodes.listening(Accepting::new(socket));
    Ok(())
}

async fn accept_all(shard: Rc<Shard>, mut listener: TcpListener, is_private: bool) {
    while let Some((stream, peer)) = accept(&mut listener).await {
        shard.pulse.turn();
        let address = peer.ip().to_canonical();
        let max = shard.config().zookeeper_max_connections_per_address;
        if descriptors::is_reserved(&stream) || socket::set_up(&stream).is_err() {
            continue;
        }
        if !shard.znodes.fronts.admit(address, max) {
            broker_log::debug!(%peer, "too many connections from one address (zookeeper_max_connections_per_address)");
            continue;
        }
        let shard = Rc::clone(&shard);
        runtime::spawn(async move {
            serve(Rc::clone(&shard), stream, peer, is_private).await;
            shard.znodes.fronts.left(address);
        });
    }
}
