//! The HTTP server: a thread of its own, with a limit on everything that a client can take.

use std::cell::Cell;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use broker_runtime::descriptors;
use broker_server::client_metrics::{Jobs, Store};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use socket2::{SockRef, Socket};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{LocalSet, spawn_local};

use crate::console::groups::lag;
use crate::http::{Request, Response};
use crate::state::Admin;
use crate::{client_metrics, history, pages};

const LOGGER: &str = "broker::admin::server";

/// More connections than this are closed at once: a console and a scraper need a few.
const CONNECTIONS_MAX: usize = 64;
const BACKLOG: i32 = 64;
/// Larger request heads are refused. hyper takes no less than 8 KiB.
const HEAD_BYTES_MAX: usize = 16 << 10;
/// A client that sends no request for so long is dropped, and one that does not take its answer.
const PATIENCE: Duration = Duration::from_secs(15);
/// How long to wait when there is no file descriptor left for a new connection.
const OUT_OF_DESCRIPTORS_PAUSE: Duration = Duration::from_millis(100);
/// What is computed here may take long, and shards go first. With idle priority health would not be told on a busy machine.
const NICE: i32 = 10;

/// Listens on the socket, and serves it on a new thread for the rest of the process's life.
pub fn start(admin: Arc<Admin>, socket: StdListener, client_metrics_jobs: Jobs) -> io::Result<()> {
    let socket = Socket::from(socket);
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
    let serve = move || {
        // SAFETY: a plain call; process 0 is the calling thread on Linux.
        if unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICE) } != 0 {
            broker_log::warn!(error = %io::Error::last_os_error(), "cannot lower the priority of the HTTP thread");
        }
        LocalSet::new().block_on(&runtime, async {
            match TcpListener::from_std(socket.into()) {
                Ok(listener) => {
                    spawn_local(lag::run_sampler(Arc::clone(&admin)));
                    spawn_local(history::keep(Arc::clone(&admin)));
                    spawn_local(client_metrics::run(Store::new(&admin.broker.config), client_metrics_jobs));
                    accept_all(admin, listener).await;
                }
                Err(error) => broker_log::error!(%error, "cannot start the HTTP server"),
            }
        });
    };
    thread::Builder::new().name("admin".into()).spawn(serve)?;
    Ok(())
}

/// One of the connections that are counted.
struct Open(Rc<Cell<usize>>);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

async fn accept_all(admin: Arc<Admin>, listener: TcpListener) {
    let open = Rc::new(Cell::new(0));
    loop {
        let (stream, peer) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(_) => {
                tokio::time::sleep(OUT_OF_DESCRIPTORS_PAUSE).await;
                continue;
            }
        };
        let count = open.get();
        if count >= CONNECTIONS_MAX
            || count >= descriptors::ADMIN_RESERVED && descriptors::is_reserved(&stream)
        {
            continue;
        }
        open.set(count + 1);
        let (admin, counted) = (Arc::clone(&admin), Open(Rc::clone(&open)));
        spawn_local(async move {
            let _counted = counted;
            serve(admin, stream, peer).await;
        });
    }
}

async fn serve(admin: Arc<Admin>, stream: TcpStream, peer: SocketAddr) {
    // The kernel ends the connection of a client that does not take what is sent to it.
    let _ = SockRef::from(&stream).set_tcp_user_timeout(Some(PATIENCE));
    let _ = stream.set_nodelay(true);
    let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
    let answer = service_fn(|request| {
        let admin = Arc::clone(&admin);
        async move {
            let response = match Request::new(request, peer) {
                Ok(request) => pages::answer(&admin, request).await,
                Err(refusal) => refusal,
            };
            Ok::<_, std::convert::Infallible>(Response::into_hyper(response))
        }
    });
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(PATIENCE).max_buf_size(HEAD_BYTES_MAX);
    if let Err(error) = server.serve_connection(TokioIo::new(stream), answer).await {
        broker_log::debug!(%peer, %error, "HTTP connection failed");
    }
}
