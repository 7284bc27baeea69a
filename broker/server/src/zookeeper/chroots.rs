//! Several local clusters behind one ZooKeeper port: `zookeeper.connect=localhost:2181/a` and
//! `localhost:2181/b`.
//!
//! Only one broker can bind the port. Each broker also listens on a private port, and registers it in a
//! shared directory with a file that is named after the port, contains the chroot, and is locked while the
//! broker runs. The broker with the shared port forwards requests under another cluster's chroot one at a
//! time, through a separate session with that cluster. That session ends with the connection, so clients
//! cannot resume their sessions while another cluster is running. A `multi` that spans clusters is rejected,
//! because no tree could apply it atomically.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::future::poll_fn;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use broker_engine::znodes::connection::ZnodeConnection;
use broker_runtime::{self as runtime, TcpStream};
use broker_transport::net::send::SendQueue;
use broker_transport::net::socket;
use bytes::Bytes;
use coord::znode::{Delivery, path};
use protocol::zookeeper::{
    ErrorCode, LENGTH_BYTES, Op, OpCode, OpResult, Reader, Reply, ReplyHeader, Request, RequestHeader,
    Writer, xid,
};

use super::client_socket::receive;
use super::mounts::Mounts;

const LOGGER: &str = "broker::znodes::chroots";

const TIMEOUT: Duration = Duration::from_secs(10);
const RECEIVE_BYTES: usize = 4 << 10;
/// The size of `Router::preamble` beyond which further credentials are not replayed to other clusters.
const PREAMBLE_BYTES_MAX: usize = 64 << 10;

/// Registers a private port for as long as the returned file is open.
pub fn register(directory: &Path, port: u16, chroot: &str) -> io::Result<File> {
    fs::create_dir_all(directory)?;
    let path = directory.join(port.to_string());
    let mut file = File::create(path.with_extension("tmp"))?;
    file.lock()?;
    file.write_all(chroot.as_bytes())?;
    fs::rename(path.with_extension("tmp"), path).map(|()| file)
}

/// One connection's routes to the other clusters.
pub(super) struct Router {
    /// The private port for each chroot. `None` for this cluster's chroot.
    ports: BTreeMap<String, Option<u16>>,
    sessions: BTreeMap<u16, Rc<RefCell<TcpStream>>>,
    /// The connect request and the auth requests received so far, replayed at the start of each forwarding
    /// session.
    preamble: Vec<u8>,
    client: Rc<Client>,
}

/// Receives the responses and events of all clusters.
struct Client {
    connection: Rc<ZnodeConnection>,
    /// The other clusters' chroots to add to the response to the outstanding request.
    mounts: RefCell<Option<Mounts>>,
}

impl Client {
    fn deliver(&self, mut delivery: Delivery) {
        self.mounts.borrow_mut().take_if(|mounts| mounts.patch(&mut delivery));
        self.connection.enqueue(delivery);
    }
}

impl Router {
    /// Returns `None` if no other cluster is running.
    pub(crate) fn new(
        directory: &Path,
        own_chroot: &str,
        connect_request: &[u8],
        connection: &Rc<ZnodeConnection>,
    ) -> Option<Router> {
        let running = fs::read_dir(directory).ok()?.filter_map(|entry| {
            let path = entry.ok()?.path();
            let (port, file) = (path.file_name()?.to_str()?.parse().ok()?, File::open(&path).ok()?);
            if !matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
                return fs::remove_file(path).ok().and(None);
            }
            Some((io::read_to_string(file).ok()?, Some(port)))
        });
        let ports: BTreeMap<_, _> = running.chain([(own_chroot.to_owned(), None)]).collect();
        (ports.len() > 1).then(|| Router {
            ports,
            sessions: BTreeMap::new(),
            preamble: connect_request.to_vec(),
            client: Rc::new(Client { connection: Rc::clone(connection), mounts: RefCell::default() }),
        })
    }

    /// The sink for the responses of this cluster's own tree.
    pub(crate) fn sink(&self) -> Rc<dyn Fn(Delivery)> {
        let client = Rc::clone(&self.client);
        Rc::new(move |delivery| client.deliver(delivery))
    }

    /// Forwards a request for another cluster, or rejects one that spans several. Returns false if it is for
    /// this cluster.
    pub(crate) async fn forward(&mut self, frame: &Bytes) -> io::Result<bool> {
        let mut reader = Reader::new(&frame[LENGTH_BYTES..]);
        let Ok(RequestHeader { xid, kind }) = RequestHeader::read(&mut reader) else { return Ok(false) };
        let request = Request::read(kind, &mut reader).unwrap_or(Request::Ping);
        let rejection = self.rejection(xid, &request);
        let target = match request {
            _ if rejection.is_some() => None,
            Request::GetEphemerals { prefix } => self.owner_port(prefix),
            _ => request.path().and_then(|path| self.owner_port(path)),
        };
        self.client.mounts.replace(Mounts::for_request(xid, &request, |path| self.mounts_below(path)));
        // Clients send no pings while they are busy, but all their sessions must stay alive.
        let broadcast = match kind {
            OpCode::AUTH => internal_frame(&request),
            OpCode::CLOSE => internal_frame(&Request::Close),
            _ => internal_frame(&Request::Ping),
        };
        if kind == OpCode::AUTH && self.preamble.len() < PREAMBLE_BYTES_MAX {
            self.preamble.extend_from_slice(&broadcast);
        }
        if let Some(port) = target.filter(|port| !self.sessions.contains_key(port)) {
            let stream = TcpStream::connect(SocketAddr::from((Ipv4Addr::LOCALHOST, port)), TIMEOUT).await?;
            socket::configure(&stream)?;
            let stream = Rc::new(RefCell::new(stream));
            send(&stream, self.preamble.clone().into()).await?;
            runtime::spawn(relay_responses(Rc::clone(&stream), Rc::clone(&self.client)));
            self.sessions.insert(port, stream);
        }
        self.client.connection.pending_requests.update(|count| count + usize::from(target.is_some()));
        for (port, stream) in &self.sessions {
            send(stream, if target == Some(*port) { frame } else { &broadcast }.clone()).await?;
        }
        let Some(bytes) = rejection else { return Ok(target.is_some()) };
        self.client.deliver(Delivery { bytes, ..Delivery::default() });
        Ok(true)
    }

    /// Returns the private port of the cluster that owns `path`, or `None` for this cluster.
    fn owner_port(&self, path: &str) -> Option<u16> {
        self.ports.iter().rfind(|(chroot, _)| path::is_within(path, chroot)).and_then(|(_, port)| *port)
    }

    /// The children of `parent` that lead to the chroot of a cluster other than the one that owns `parent`.
    fn mounts_below(&self, parent: &str) -> Vec<String> {
        let others = self.ports.iter().filter(|(_, port)| **port != self.owner_port(parent));
        let steps = others.flat_map(|(chroot, _)| path::ancestors(chroot).filter_map(path::split));
        let names: BTreeSet<_> =
            steps.filter_map(|(ancestor, name)| (ancestor == parent).then_some(name)).collect();
        names.into_iter().map(str::to_owned).collect()
    }

    /// Returns the error response if `request` is a `multi` that spans clusters.
    fn rejection(&self, xid: i32, request: &Request<'_>) -> Option<Vec<u8>> {
        let (Request::Multi(ops) | Request::MultiRead(ops)) = request else { return None };
        let first = ops.first()?.path();
        let failed_index =
            ops.iter().map(Op::path).position(|path| self.owner_port(path) != self.owner_port(first))?;
        broker_log::warn!(
            first,
            other = ops[failed_index].path(),
            "rejected a multi whose paths belong to different clusters; send one for each chroot"
        );
        let error = |index: usize| match (request, index.cmp(&failed_index)) {
            (Request::Multi(_), Ordering::Less) => ErrorCode::OK,
            (Request::Multi(_), Ordering::Greater) => ErrorCode::RUNTIME_INCONSISTENCY,
            _ => ErrorCode::BAD_ARGUMENTS,
        };
        let mut writer = Writer::frame();
        ReplyHeader { xid, zxid: -1, error: ErrorCode::OK }.write(&mut writer);
        Reply::Multi((0..ops.len()).map(error).map(OpResult::Error).collect()).write(&mut writer);
        Some(writer.into_frame())
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        self.sessions.values().for_each(|stream| socket::shutdown(&*stream.borrow()));
    }
}

/// The xid of requests whose responses are not for the client.
const INTERNAL_XID: i32 = i32::MIN;
const INTERNAL_CLOSE_XID: i32 = INTERNAL_XID + 1;

fn internal_frame(request: &Request<'_>) -> Bytes {
    let mut writer = Writer::frame();
    request.write(
        if matches!(request, Request::Close) { INTERNAL_CLOSE_XID } else { INTERNAL_XID },
        &mut writer,
    );
    writer.into_frame().into()
}

async fn send(stream: &RefCell<TcpStream>, bytes: Bytes) -> io::Result<()> {
    let mut outgoing = SendQueue::default();
    outgoing.push([bytes]);
    while outgoing.bytes() > 0 {
        let sent = poll_fn(|cx| outgoing.poll_send_copied(&mut stream.borrow_mut(), usize::MAX, cx));
        runtime::timeout(TIMEOUT, sent).await.ok_or(io::ErrorKind::TimedOut)??;
    }
    Ok(())
}

/// Relays responses and events to the client. Closes its connection if the session is lost.
async fn relay_responses(stream: Rc<RefCell<TcpStream>>, client: Rc<Client>) {
    let mut buffer = Vec::new();
    let _connect_response = next_frame(&stream, &mut buffer).await;
    while let Some(frame) = next_frame(&stream, &mut buffer).await {
        let mut reader = Reader::new(&frame);
        match ReplyHeader::read(&mut reader) {
            Ok(ReplyHeader { xid: INTERNAL_XID, error: ErrorCode::OK, .. }) => {}
            Ok(ReplyHeader { xid: INTERNAL_CLOSE_XID, .. }) => return,
            Ok(ReplyHeader { xid: INTERNAL_XID, .. }) | Err(_) => break,
            Ok(header) => {
                // The zxids of two trees cannot be compared.
                let mut writer = Writer::frame();
                ReplyHeader { zxid: -1, ..header }.write(&mut writer);
                writer.bytes.extend_from_slice(&frame[frame.len() - reader.remaining()..]);
                client.deliver(Delivery {
                    bytes: writer.into_frame(),
                    responses: usize::from(header.xid != xid::EVENT),
                    should_close: false,
                });
            }
        }
    }
    client.connection.close();
}

async fn next_frame(stream: &RefCell<TcpStream>, buffer: &mut Vec<u8>) -> Option<Vec<u8>> {
    loop {
        let end = buffer.first_chunk().map(|length| LENGTH_BYTES + u32::from_be_bytes(*length) as usize);
        if let Some(end) = end.filter(|end| *end <= buffer.len()) {
            return Some(buffer.drain(..end).skip(LENGTH_BYTES).collect());
        }
        receive(stream, buffer, RECEIVE_BYTES).await.ok().filter(|is_open| *is_open)?;
    }
}
