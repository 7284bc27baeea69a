//! One thread for each HTTP port, and one for the console, so that health checks do not wait for it.

use std::net::TcpListener as StdListener;
use std::rc::Rc;
use std::sync::Arc;
use std::{io, thread};

use broker_server::shard::http::RegistryJobs;
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use socket2::Socket;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::task::LocalSet;

use crate::access::Port;
use crate::dispatch::{self, Handler, Job};
use crate::http::spawn;
use crate::listener::Listener;
use crate::proxy::Proxy;
use crate::registry;
use crate::state::Admin;

const LOGGER: &str = "broker::admin::server";

const BACKLOG: i32 = 1024;
/// Shards take precedence. With idle priority, health checks would time out on a busy machine.
const NICE: i32 = 10;

/// The bound sockets of the HTTP ports.
pub struct Sockets {
    /// Metrics, health checks and the console.
    pub admin: StdListener,
    /// The schema registry.
    pub registry: Option<StdListener>,
    /// The HTTP proxy.
    pub proxy: Option<StdListener>,
}

/// Starts a thread's background tasks, and returns its handler.
pub type Setup = Box<dyn FnOnce(&'static Admin) -> Handler + Send>;

/// The handlers of the admin port.
pub struct AdminPort {
    /// For the paths under `/health/`.
    pub probes: Setup,
    /// For all other paths.
    pub console: Setup,
}

/// Serves the sockets for the rest of the process's life.
pub fn start(
    admin: Arc<Admin>,
    sockets: Sockets,
    AdminPort { probes, console }: AdminPort,
    registry_jobs: RegistryJobs,
) -> io::Result<()> {
    let (admin, mut registry_jobs): (&'static Admin, _) = (Box::leak(Box::new(admin)), Some(registry_jobs));
    if let Some(socket) = sockets.registry {
        let jobs = registry_jobs.take();
        let setup: Setup = Box::new(|admin| {
            spawn(registry::serve_shards(admin, jobs));
            spawn(registry::keep_current(admin));
            Box::new(move |request| registry::handle(admin, request).boxed_local())
        });
        serve(admin, Port::Registry, socket, setup, None)?;
    }
    if let Some(socket) = sockets.proxy {
        let setup: Setup = Box::new(|admin| {
            let proxy = Rc::new(Proxy::new(admin));
            Box::new(move |request| crate::proxy::handle(Rc::clone(&proxy), request).boxed_local())
        });
        serve(admin, Port::Proxy, socket, setup, None)?;
    }
    let (jobs, receiver) = mpsc::unbounded_channel();
    let run = move || {
        spawn(registry::serve_shards(admin, registry_jobs));
        dispatch::serve(console(admin), receiver).boxed_local()
    };
    start_thread(Port::Admin.client_id(), Box::new(run))?;
    serve(admin, Port::Admin, sockets.admin, probes, Some(jobs))
}

fn serve(
    admin: &'static Admin,
    port: Port,
    socket: StdListener,
    setup: Setup,
    console: Option<mpsc::UnboundedSender<Job>>,
) -> io::Result<()> {
    let socket = Socket::from(socket);
    socket.listen(BACKLOG)?;
    socket.set_nonblocking(true)?;
    let run = async move || {
        if port != Port::Admin {
            broker_runtime::enable_small_blocks();
        }
        match TcpListener::from_std(socket.into()) {
            Ok(socket) => {
                Rc::new(Listener { admin, port, handler: setup(admin), console }).accept_all(socket).await
            }
            Err(error) => broker_log::error!(%error, "cannot start the HTTP server"),
        }
    };
    start_thread(
        if port == Port::Admin { "admin" } else { port.client_id() },
        Box::new(move || async move { run().await }.boxed_local()),
    )
}

fn start_thread(name: &str, task: Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?;
    let run = move || {
        // SAFETY: takes no pointers; id 0 is the calling thread on Linux.
        if unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICE) } != 0 {
            broker_log::warn!(error = %io::Error::last_os_error(), "cannot lower the priority of the HTTP thread");
        }
        LocalSet::new().block_on(&runtime, async { task().await });
    };
    thread::Builder::new().name(name.into()).spawn(run).map(drop)
}
