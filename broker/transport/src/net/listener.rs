//! One listening socket per shard, all on the same address (SO_REUSEPORT): the kernel spreads connections over the shards.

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

/// How long to wait when there is no file descriptor left for a new connection, not even to close it.
const OUT_OF_DESCRIPTORS_PAUSE: Duration = Duration::from_millis(100);

/// The kernel closes the sockets of a killed process's io_uring some time after the process is gone: mostly within 10 ms, on a busy machine
/// once after more than 2 s. Who restarts a broker at once finds its port in use for that long.
const PORT_PATIENCE: Duration = Duration::from_secs(10);
const PORT_NOTICE: Duration = Duration::from_millis(500);
const PORT_PAUSE: Duration = Duration::from_millis(5);
const TURN_PATIENCE: Duration = Duration::from_secs(2);

/// Sockets bound to one address, one per shard, that do not listen yet.
#[derive(Debug)]
pub struct Listeners {
    /// The address, with the port that the kernel chose if 0 was asked for.
    pub address: SocketAddr,
    sockets: Vec<Socket>,
    held: HeldPort,
}

/// Keeps other processes away from a port for as long as it lives, whether or not anybody listens there.
#[derive(Debug)]
pub struct HeldPort(#[expect(dead_code, reason = "it is there to be open")] Socket);

/// Binds one socket per shard. A port that another process uses is refused, also if that process would share it.
pub fn bind(address: &HostPort, shards: usize) -> io::Result<Listeners> {
    let mut last_error =
        io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve to any address");
    for candidate in (address.host.as_str(), address.port).to_socket_addrs()? {
        let refused =
            || broker_log::info!(address = %candidate, "address in use; waiting for it to become free");
        match patiently(PORT_PATIENCE, refused, || bind_all(candidate, shards)) {
            Ok(listeners) => return Ok(listeners),
            // Who comes to this name may come to the address that somebody else has.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// As [`bind`], for an address that can be done without: one that is in use is not waited for.
pub fn bind_at_once(address: &HostPort, shards: usize) -> io::Result<Listeners> {
    let mut last_error =
        io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve to any address");
    for candidate in (address.host.as_str(), address.port).to_socket_addrs()? {
        match bind_all(candidate, shards) {
            Ok(listeners) => return Ok(listeners),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Repeats what finds its address in use, for a while; tells once if that takes noticeably long.
fn patiently<T>(
    patience: Duration,
    tell: impl FnOnce(),
    mut attempt: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let began = Instant::now();
    let mut tell = Some(tell);
    loop {
        match attempt() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && began.elapsed() < patience => {
                if let Some(tell) = tell.take_if(|_| began.elapsed() > PORT_NOTICE) {
                    tell();
                }
                std::thread::sleep(PORT_PAUSE);
            }
            outcome => return outcome,
        }
    }
}

/// The shards' sockets share the port (SO_REUSEPORT), which the kernel allows all processes of the same user. So others are looked for and kept away by
/// sockets that share in one way only:
///
/// - one with SO_REUSEADDR alone cannot be bound where anybody listens, nor where somebody holds the port. Connections of a former process that the kernel
///   has not forgotten yet (TIME_WAIT) are no hindrance to it;
/// - one with SO_REUSEPORT alone holds the port: it is a hindrance to the former kind, from the start on and not only when the shards listen.
///
/// Between the two steps there must be nobody else, for which a turn is taken.
fn bind_all(address: SocketAddr, shards: usize) -> io::Result<Listeners> {
    let _turn = Turn::take();
    let exclusive = new_socket(address)?;
    exclusive.set_reuse_address(true)?;
    exclusive.bind(&SockAddr::from(address))?;
    let address = actual_address(&exclusive)?;
    drop(exclusive);
    let holding = new_socket(address)?;
    holding.set_reuse_port(true)?;
    if holding.bind(&SockAddr::from(address)).is_err() {
        // The TIME_WAIT sockets of another program, such as Kafka, lack SO_REUSEPORT. On an unused port, SO_REUSEADDR would make the kernel skip its checks.
        holding.set_reuse_address(true)?;
        holding.bind(&SockAddr::from(address))?;
        holding.set_reuse_address(false)?;
    }
    let sockets = (0..shards).map(|_| {
        let socket = new_socket(address)?;
        socket.set_reuse_address(true)?;
        socket.set_reuse_port(true)?;
        socket.bind(&SockAddr::from(address))?;
        Ok(socket)
    });
    Ok(Listeners { address, sockets: sockets.collect::<io::Result<_>>()?, held: HeldPort(holding) })
}

fn new_socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        // [::] takes IPv4 clients too.
        socket.set_only_v6(false)?;
    }
    Ok(socket)
}

fn actual_address(socket: &Socket) -> io::Result<SocketAddr> {
    socket.local_addr()?.as_socket().ok_or_else(|| io::Error::from(io::ErrorKind::AddrNotAvailable))
}

/// The right to bind ports, which one broker has at a time: a name that the kernel gives to one process, in the same network namespace as the ports,
/// and takes back when that ends.
#[derive(Debug)]
struct Turn(#[expect(dead_code, reason = "it is there to be open")] Option<UnixDatagram>);

impl Turn {
    const NAME: &str = "kafka-compatible-broker/binds-its-ports";

    /// Waits until no other broker has it, which takes microseconds. One that was stopped in the middle of it is not waited for, and where there are no
    /// such names it goes without.
    fn take() -> Turn {
        let bind = || UnixDatagram::bind_addr(&UnixAddress::from_abstract_name(Self::NAME)?);
        Turn(patiently(TURN_PATIENCE, || (), bind).ok())
    }
}

impl Listeners {
    /// The sockets, to be handed to the shards, and what keeps others away from their port.
    pub fn into_parts(self) -> (Vec<StdListener>, HeldPort) {
        (self.sockets.into_iter().map(StdListener::from).collect(), self.held)
    }
}

/// Which of the broker's listeners a connection has come to: its place in their list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ListenerId(pub u16);

/// A socket that is listened on.
#[derive(Debug)]
pub struct Accepting {
    socket: Socket,
}

impl Accepting {
    /// A socket that somebody accepts from.
    pub fn new(socket: Socket) -> Self {
        Accepting { socket }
    }

    /// Refuses further connections.
    pub fn stop(&self) {
        socket::stop_listening(&self.socket);
    }
}

/// The next connection, whatever fails before it comes; none if the socket no longer listens.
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
                broker_runtime::sleep(OUT_OF_DESCRIPTORS_PAUSE).await;
            }
            // Such as a client that has gone already.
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
    fn a_port_that_the_kernel_has_not_let_go_of_yet_is_waited_for() {
        let mut refusals = 3;
        let outcome = patiently(
            Duration::from_secs(3600),
            || (),
            || match refusals {
                0 => Ok("bound"),
                _ => {
                    refusals -= 1;
                    Err(in_use())
                }
            },
        );
        assert_eq!(outcome.ok(), Some("bound"));
    }

    #[test]
    fn a_port_that_stays_in_use_and_any_other_problem_are_reported() {
        let stays = patiently(Duration::ZERO, || (), || Err::<(), _>(in_use()));
        assert_eq!(stays.map_err(|e| e.kind()), Err(io::ErrorKind::AddrInUse));
        let mut attempts = 0;
        let other = patiently(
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
    fn of_many_who_want_a_port_at_once_one_gets_it() {
        const BROKERS: usize = 4;
        for _ in 0..50 {
            let free = bind_all(loopback(0), 1).expect("a free port").address;
            let begin = std::sync::Barrier::new(BROKERS);
            let outcomes = std::thread::scope(|scope| {
                let want = || {
                    begin.wait();
                    bind_all(free, 2)
                };
                let wanting = [(); BROKERS].map(|()| scope.spawn(want));
                wanting.map(|thread| thread.join().expect("it does not panic"))
            });
            assert_eq!(outcomes.iter().filter(|outcome| outcome.is_ok()).count(), 1, "{outcomes:?}");
        }
    }

    #[test]
    fn a_port_is_kept_from_the_start_on_and_free_as_soon_as_its_broker_is_gone() {
        let is_in_use = |address| bind_all(address, 2).is_err_and(|e| e.kind() == io::ErrorKind::AddrInUse);
        let first = bind_all(loopback(0), 2).expect("a free port");
        let address = first.address;
        assert!(is_in_use(address), "nobody listens yet");
        let (sockets, held) = first.into_parts();
        for socket in &sockets {
            socket2::SockRef::from(socket).listen(16).expect("listening");
            socket.set_nonblocking(true).expect("set");
        }
        assert!(is_in_use(address));
        // Connections that this side closes first are remembered by the kernel.
        let clients: Vec<_> =
            (0..8).map(|_| std::net::TcpStream::connect(address).expect("connected")).collect();
        let accepted = sockets.iter().flat_map(|socket| std::iter::from_fn(|| socket.accept().ok()));
        assert_eq!(accepted.map(drop).count(), clients.len());
        drop((clients, sockets));
        assert!(is_in_use(address), "its broker finishes what it has");
        drop(held);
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
    fn an_address_and_all_addresses_are_the_same_port_and_two_addresses_are_not() {
        let first = bind_all(loopback(0), 1).expect("a free port");
        let port = first.address.port();
        for all in [SocketAddr::from(([0; 4], port)), SocketAddr::from(([0u16; 8], port))] {
            // A system without IPv6 refuses it for that reason.
            assert!(bind_all(all, 1).is_err(), "{all}");
        }
        bind_all(SocketAddr::from(([127, 0, 0, 2], port)), 1).expect("another address");
        drop(first);
        let _all = bind_all(SocketAddr::from(([0; 4], port)), 1).expect("free");
        assert!(bind_all(loopback(port), 1).is_err());
    }
}
