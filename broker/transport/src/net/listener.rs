//! One listening socket per shard, all on the same address (SO_REUSEPORT): the kernel spreads connections
//! over the shards.

use std::io;
use std::net::{SocketAddr, TcpListener as StdListener, ToSocketAddrs};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr as UnixAddress, UnixDatagram};
use std::time::{Duration, Instant};

use broker_config::HostPort;
use broker_runtime::{TcpListener, TcpStream};
use socket2::{Domain, Protocol, SockAddr, Socket, Type};

use super::socket;

const LOGGER: &str = "broker::net::listener";

/// The delay before `accept` is retried after it has failed for lack of descriptors or memory.
const OUT_OF_DESCRIPTORS_BACKOFF: Duration = Duration::from_millis(100);

/// How long to retry binding a port that is in use. The kernel closes the sockets of a killed process's
/// io_uring asynchronously: usually within 10 ms, but sometimes after more than 2 s on a busy machine. A
/// broker that restarts immediately finds its port in use until then.
const BIND_TIMEOUT: Duration = Duration::from_secs(10);
const BIND_LOG_DELAY: Duration = Duration::from_millis(500);
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(5);
const BIND_LOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// Sockets bound to one address, one per shard, that do not listen yet.
#[derive(Debug)]
pub struct Listeners {
    /// The bound address, with the port that the kernel chose if port 0 was requested.
    pub address: SocketAddr,
    sockets: Vec<Socket>,
    reservation: PortReservation,
}

/// Keeps other brokers, and programs that do not set SO_REUSEPORT, from binding a port until it is dropped,
/// even while no shard listens.
#[derive(Debug)]
pub struct PortReservation(#[expect(dead_code, reason = "held only to keep the socket open")] Socket);

/// Binds one socket per shard. Fails if another process uses the port, even with SO_REUSEPORT.
pub fn bind(address: &HostPort, shards: usize) -> io::Result<Listeners> {
    bind_first(&resolve(address)?, shards, BIND_TIMEOUT)
}

/// Like [`bind`], but does not wait for a port that is in use. For ports that were not configured explicitly.
pub fn try_bind(address: &HostPort, shards: usize) -> io::Result<Listeners> {
    bind_first(&resolve(address)?, shards, Duration::ZERO)
}

fn resolve(address: &HostPort) -> io::Result<Vec<SocketAddr>> {
    Ok((address.host.as_str(), address.port).to_socket_addrs()?.collect())
}

/// Binds the first usable address of a host. Waits up to `timeout` if its port is in use.
pub fn bind_first(candidates: &[SocketAddr], shards: usize, timeout: Duration) -> io::Result<Listeners> {
    let mut last_error =
        io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve to any address");
    for &candidate in candidates {
        let log_wait =
            || broker_log::info!(address = %candidate, "address in use; waiting for it to become free");
        match retry_while_in_use(timeout, log_wait, || bind_all(candidate, shards)) {
            Ok(listeners) => return Ok(listeners),
            // Do not try other addresses: clients that resolve this name could reach the other process.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Retries `attempt` on `AddrInUse` until `timeout`. Calls `on_slow` once if that takes longer than
/// `BIND_LOG_DELAY`.
fn retry_while_in_use<T>(
    timeout: Duration,
    on_slow: impl FnOnce(),
    mut attempt: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let started_at = Instant::now();
    let mut on_slow = Some(on_slow);
    loop {
        match attempt() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && started_at.elapsed() < timeout => {
                if let Some(on_slow) = on_slow.take_if(|_| started_at.elapsed() > BIND_LOG_DELAY) {
                    on_slow();
                }
                std::thread::sleep(BIND_RETRY_INTERVAL);
            }
            outcome => return outcome,
        }
    }
}

/// Binds the shards' sockets and ensures that no other process shares the port.
///
/// The shards use SO_REUSEPORT, which would admit any process of the same user. Two extra sockets detect such
/// processes and exclude other brokers:
///
/// - A probe with only SO_REUSEADDR fails to bind if the port has a listener or a reservation, but ignores
///   the TIME_WAIT connections of an earlier process.
/// - A reservation with only SO_REUSEPORT makes other brokers' probes fail, even before the shards listen.
///
/// `BindLock` keeps other brokers from binding between the two steps.
fn bind_all(address: SocketAddr, shards: usize) -> io::Result<Listeners> {
    let _lock = BindLock::acquire();
    let probe = new_socket(address)?;
    probe.set_reuse_address(true)?;
    probe.bind(&SockAddr::from(address))?;
    let address = actual_address(&probe)?;
    drop(probe);
    let reserving_socket = new_socket(address)?;
    reserving_socket.set_reuse_port(true)?;
    if reserving_socket.bind(&SockAddr::from(address)).is_err() {
        // The TIME_WAIT sockets of another program, such as Kafka, lack SO_REUSEPORT, so retry with
        // SO_REUSEADDR. The first attempt omits it, because on an unused port it would make the kernel skip
        // its conflict checks.
        reserving_socket.set_reuse_address(true)?;
        reserving_socket.bind(&SockAddr::from(address))?;
        reserving_socket.set_reuse_address(false)?;
    }
    let sockets = (0..shards).map(|_| {
        let socket = new_socket(address)?;
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(true)?;
        socket.bind(&SockAddr::from(address))?;
        Ok(socket)
    });
    Ok(Listeners {
        address,
        sockets: sockets.collect::<io::Result<_>>()?,
        reservation: PortReservation(reserving_socket),
    })
}

fn new_socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        // [::] also accepts IPv4 clients.
        socket.set_only_v6(false)?;
    }
    Ok(socket)
}

fn actual_address(socket: &Socket) -> io::Result<SocketAddr> {
    socket.local_addr()?.as_socket().ok_or_else(|| io::Error::from(io::ErrorKind::AddrNotAvailable))
}

/// Serializes port binding among brokers. The lock is an abstract Unix socket name, which is scoped to the
/// same network namespace as the ports and is released when the process exits.
#[derive(Debug)]
struct BindLock(#[expect(dead_code, reason = "held only to keep the socket open")] Option<UnixDatagram>);

impl BindLock {
    const NAME: &str = "kafka-compatible-broker/binds-its-ports";

    /// Acquires the lock, which usually takes microseconds. Proceeds without it if its holder is stuck or
    /// abstract names are unavailable.
    fn acquire() -> BindLock {
        let bind = || UnixDatagram::bind_addr(&UnixAddress::from_abstract_name(Self::NAME)?);
        BindLock(retry_while_in_use(BIND_LOCK_TIMEOUT, || (), bind).ok())
    }
}

impl Listeners {
    /// Returns the sockets for the shards, and the port's reservation.
    pub fn into_parts(self) -> (Vec<StdListener>, PortReservation) {
        (self.sockets.into_iter().map(StdListener::from).collect(), self.reservation)
    }
}

/// The index of a listener in the broker's list of listeners. The ZooKeeper port uses the index after the
/// last one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ListenerId(pub u16);

/// A handle for stopping a listening socket.
#[derive(Debug)]
pub struct ListenerHandle {
    socket: Socket,
}

impl ListenerHandle {
    pub fn new(socket: Socket) -> Self {
        ListenerHandle { socket }
    }

    /// Refuses further connections.
    pub fn stop(&self) {
        socket::stop_listening(&self.socket);
    }
}

/// Accepts the next connection, retrying after errors. Returns `None` once the socket has stopped listening.
pub async fn accept(listener: &mut TcpListener) -> Option<(TcpStream, SocketAddr)> {
    loop {
        let error = match listener.accept().await {
            Ok(accepted) => return Some(accepted),
            Err(error) => error,
        };
        match error.raw_os_error() {
            // The socket no longer listens.
            Some(libc::EINVAL) => return None,
            Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM) => {
                broker_log::warn!(%error, "cannot accept connections: the system is out of file descriptors or memory");
                broker_runtime::sleep(OUT_OF_DESCRIPTORS_BACKOFF).await;
            }
            // For example, the client has already disconnected.
            _ => broker_log::debug!(%error, "accept failed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_use() -> io::Error {
        io::Error::from(io::ErrorKind::AddrInUse)
    }

    #[test]
    fn binding_is_retried_until_the_kernel_releases_the_port() {
        let mut failures_left = 3;
        let outcome = retry_while_in_use(
            Duration::from_secs(3600),
            || (),
            || match failures_left {
                0 => Ok("bound"),
                _ => {
                    failures_left -= 1;
                    Err(in_use())
                }
            },
        );
        assert_eq!(outcome.ok(), Some("bound"));
    }

    #[test]
    fn a_bind_timeout_and_other_errors_are_returned() {
        let timed_out = retry_while_in_use(Duration::ZERO, || (), || Err::<(), _>(in_use()));
        assert_eq!(timed_out.map_err(|e| e.kind()), Err(io::ErrorKind::AddrInUse));
        let mut attempts = 0;
        let other = retry_while_in_use(
            Duration::from_secs(3600),
            || (),
            || {
                attempts += 1;
                Err::<(), _>(io::Error::from(io::ErrorKind::PermissionDenied))
            },
        );
        assert_eq!((other.map_err(|e| e.kind()), attempts), (Err(io::ErrorKind::PermissionDenied), 1));
    }
    fn loopback(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    #[test]
    fn exactly_one_of_several_concurrent_binds_succeeds() {
        const BROKERS: usize = 4;
        for _ in 0..50 {
            let free = bind_all(loopback(0), 1).expect("a free port").address;
            let barrier = std::sync::Barrier::new(BROKERS);
            let outcomes = std::thread::scope(|scope| {
                let contend = || {
                    barrier.wait();
                    bind_all(free, 2)
                };
                let contenders = [(); BROKERS].map(|()| scope.spawn(contend));
                contenders.map(|thread| thread.join().expect("no panic"))
            });
            assert_eq!(outcomes.iter().filter(|outcome| outcome.is_ok()).count(), 1, "{outcomes:?}");
        }
    }

    #[test]
    fn a_port_is_reserved_from_bind_until_the_reservation_is_dropped() {
        let is_in_use = |address| bind_all(address, 2).is_err_and(|e| e.kind() == io::ErrorKind::AddrInUse);
        let first = bind_all(loopback(0), 2).expect("a free port");
        let address = first.address;
        assert!(is_in_use(address), "reserved before listening");
        let (sockets, reservation) = first.into_parts();
        for socket in &sockets {
            socket2::SockRef::from(socket).listen(16).expect("listening");
            socket.set_nonblocking(true).expect("set");
        }
        assert!(is_in_use(address));
        // Closing this side first leaves the connections in TIME_WAIT.
        let clients: Vec<_> =
            (0..8).map(|_| std::net::TcpStream::connect(address).expect("connected")).collect();
        let accepted = sockets.iter().flat_map(|socket| std::iter::from_fn(|| socket.accept().ok()));
        assert_eq!(accepted.map(drop).count(), clients.len());
        drop((clients, sockets));
        assert!(is_in_use(address), "reserved during shutdown");
        drop(reservation);
        bind_all(address, 2).expect("free");
    }

    #[test]
    fn the_closed_connections_of_another_program_do_not_block_its_port() {
        let other = StdListener::bind(loopback(0)).unwrap();
        let address = other.local_addr().unwrap();
        let client = std::net::TcpStream::connect(address).unwrap();
        drop((other.accept().unwrap(), client, other));
        let _bound = bind_all(address, 2).unwrap();
        assert!(bind_all(address, 1).is_err());
    }

    #[test]
    fn a_wildcard_address_conflicts_with_a_specific_one_but_two_specific_ones_do_not() {
        // A port that is free on loopback may be in use on another address.
        let port = bind_all(SocketAddr::from(([0; 4], 0)), 1).expect("a free port").address.port();
        let first = bind_all(loopback(port), 1).expect("free");
        for all in [SocketAddr::from(([0; 4], port)), SocketAddr::from(([0u16; 8], port))] {
            // Without IPv6, the bind fails for that reason instead.
            assert!(bind_all(all, 1).is_err(), "{all}");
        }
        bind_all(SocketAddr::from(([127, 0, 0, 2], port)), 1).expect("another address");
        drop(first);
        let _all = bind_all(SocketAddr::from(([0; 4], port)), 1).expect("free");
        assert!(bind_all(loopback(port), 1).is_err());
    }

    #[test]
    fn the_next_address_is_not_tried_if_the_port_is_in_use() {
        let other = bind_all(loopback(0), 1).expect("a free port");
        let outcome = bind_first(&[other.address, loopback(0)], 1, Duration::ZERO);
        assert_eq!(outcome.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
