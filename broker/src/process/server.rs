//! Startup and shutdown of the broker: opens the data directories, binds the sockets, and starts and stops
//! the shards.
//!
//! The main thread handles no requests. It starts one executor per shard, waits for signals and shard
//! failures, pings systemd's watchdog, and moves all shards through the [`Phase`]s in lockstep.

use std::io::{self, Write};
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, Instant};

use broker_bucket::ObjectBucket;
use broker_config::sources::MergedConfig;
use broker_config::{ClientListener, Config, HostPort, IoBackend, Listener, host_name};
use broker_engine::controller::CONTROLLER_SHARD;
use broker_engine::node::share_sessions::ShareSessions;
use broker_engine::node::{BrokerInfo, Budgets, Error, ShardMemory};
use broker_engine::rejections::Rejections;
use broker_http::Admin;
use broker_runtime::clock::DeletionClock;
use broker_runtime::mesh::mesh;
use broker_runtime::{self as runtime, Background, ExecutorOptions, ProgressSignal, ShardWatchdog, memory};
use broker_server::client_metrics::Collector;
use broker_server::net::per_ip::PerIpLimits;
use broker_server::security::jwks::{self, JwksCache};
use broker_server::security::tls::ListenerTls;
use broker_server::security::{self};
use broker_server::shard::Shard;
use broker_server::shard::event::{Event, Phase};
use broker_server::shard::http::HttpShared;
use broker_server::task::{Hook, ShardTask};
use broker_server::zookeeper;
use broker_transport::cluster;
use broker_transport::net::listener::{Listeners, bind, try_bind};
use tokio::sync::watch;

use crate::process::local_cluster::{self, LocalCluster};
use crate::process::plan::ResourcePlan;
use crate::process::preflight::Preflight;
use crate::process::summary::summary;
use crate::process::systemd::Notifier;
use crate::process::{
    bootstrap_servers, data_dirs, decoy_secret, disk_watch, initial_topics, pending_users, ready_file,
    sequence, signals, volume,
};

const LOGGER: &str = "broker::process::server";

/// Runs the broker until a stop signal or a failure. The caller must have blocked the signals and set up
/// logging.
pub fn run(
    mut settings: MergedConfig,
    preflight: Preflight,
    membership: Option<LocalCluster>,
) -> Result<(), Error> {
    let started = Instant::now();
    let Preflight {
        mut io,
        plan,
        bootstrap_users,
        oauth_keys,
        bucket,
        admin_token,
        delegation_token_key,
        per_ip,
        listener_tls,
        ..
    } = preflight;
    let ResourcePlan { shards, shard_memory_bytes, descriptors } = plan;
    let count = shards.cores.len();
    descriptors.enforce();
    memory::spawn_trimmer(shard_memory_bytes * count as u64)
        .map_err(|error| Error::system("cannot start threads", error))?;
    let (locks, data_dirs) = data_dirs::open(&settings.config)?;
    data_dirs.paths().try_for_each(sequence::check)?;
    io.probe(&settings.config, data_dirs.paths())?;
    io.log();
    let unscaled_journal_file_bytes = settings.config.journal_file_bytes.0;
    let cache_bytes = ShardMemory::new(&settings.config, shard_memory_bytes, count).cache_bytes;
    let shard_counts = (0..).map(|position| data_dirs.ids.shards_at(position, count));
    volume::fit_defaults(&mut settings, data_dirs.paths().zip(shard_counts).collect(), cache_bytes);
    let is_admin_explicit = settings.is_explicit("admin");
    let rejects_unenforced_acls = settings.has_kafka_default_authorizer();
    let mut config = settings.config;
    bootstrap_servers::resolve(&mut config)?;
    let (listeners, kafka) = bind_listeners(&config, count)?;
    let zookeeper = zookeeper::listener::bind_sockets(&config, count)?;
    let registry = bind_optional("schema_registry_listen", &config.schema_registry_listen)?;
    let proxy = bind_optional("http_proxy_listen", &config.http_proxy_listen)?;
    let internal = cluster::listen_address(&config);
    let internal =
        internal.map(|address| bind(address, count).map_err(|e| Error::listen("cluster_listen", address, e)));
    let internal = internal.transpose()?;
    // Bound last, so that the search for a free port cannot take the port of another listener.
    let admin_socket = if is_admin_explicit { bind(&config.admin, 1) } else { bind_next_free(&config.admin) };
    let admin_socket = admin_socket.map_err(|e| Error::listen("admin", &config.admin, e))?;
    let cluster = internal.as_ref().map(|sockets| cluster::info(&config, sockets.address));
    let cluster = cluster.transpose().map_err(Error::other)?;
    let progress_signals: Vec<Arc<ProgressSignal>> = shards.cores.iter().map(|_| Arc::default()).collect();
    let probation_ms = i64::try_from(config.log_retention_check_interval_ms).unwrap_or(i64::MAX);
    let clock = DeletionClock::new(probation_ms, locks.last_written());
    let decoy_secret = decoy_secret::load(&config.data_dir, cluster.as_ref(), &listeners);
    let broker = Arc::new(BrokerInfo {
        decoy_secret,
        clock: Arc::new(clock),
        devices: data_dirs.devices(&config, count),
        data_dirs,
        append_rejections: Rejections::new(count),
        routing_rejections: Rejections::new(count),
        share_sessions: ShareSessions::new(
            config.group_share_max_share_sessions as usize,
            shard_memory_bytes as usize * count / 64,
        ),
        budgets: Budgets::new(&config, count),
        listeners,
        delegation_token_key,
        bootstrap_users,
        admin_token,
        admin_address: admin_socket.address,
        schema_registry_address: registry.as_ref().map(|socket| socket.address),
        http_proxy_address: proxy.as_ref().map(|socket| socket.address),
        zookeeper_address: zookeeper.as_ref().map_or_else(OnceLock::new, |sockets| sockets.address.into()),
        is_in_local_cluster: membership.is_some(),
        chroot_registry: membership.as_ref().and_then(LocalCluster::chroot_registry),
        cluster,
        event_loop: io.event_loop,
        file_access: io.files,
        cores: shards.cores,
        cores_are_pinned: shards.are_pinned,
        shard_memory_bytes,
        unscaled_journal_file_bytes,
        shard_open_segments: descriptors.segments_per_shard,
        history: Arc::default(),
        started,
        progress_signals: progress_signals.clone(),
        config,
    });
    jwks::spawn_refresher(&broker, &oauth_keys)
        .map_err(|error| Error::system("cannot start threads", error))?;
    let _watchdog = ShardWatchdog::start(progress_signals)
        .map_err(|error| Error::system("cannot start the shard watchdog", error))?;
    // The ports are held until the process ends.
    let (kafka, _kafka_ports): (Vec<_>, Vec<_>) = kafka.into_iter().map(Listeners::into_parts).unzip();
    let (mut admin, _admin_port) = admin_socket.into_parts();
    let (registry, _registry_port) = registry.map(Listeners::into_parts).unzip();
    let (proxy, _proxy_port) = proxy.map(Listeners::into_parts).unzip();
    let [registry, proxy] = [registry, proxy].map(|sockets| sockets?.pop());
    let http =
        broker_http::server::Sockets { admin: admin.pop().expect("one socket was bound"), registry, proxy };
    let (zookeeper, _zookeeper_port) = zookeeper.map(Listeners::into_parts).unzip();
    let (internal, _internal_port) = internal.map(Listeners::into_parts).unzip();
    let sockets = Sockets {
        kafka,
        http,
        internal: internal.unwrap_or_default(),
        zookeeper: zookeeper.unwrap_or_default(),
        listener_tls,
        per_ip,
    };
    if let Some(bucket) = &bucket {
        if let Err(error) = bucket.exclude_others() {
            broker_log::warn!(
                error = error.to_string(),
                "cannot remove other users' access to the bucket; run chmod o= on it"
            );
        }
        ObjectBucket::start_threads(count.div_ceil(2))
            .map_err(|error| Error::system("cannot start the threads of tiered storage", error))?;
    }
    let mut broker = Broker::start(broker, sockets, oauth_keys, bucket, membership, rejects_unenforced_acls)?;
    broker.wait_for(Phase::Starting)?;
    broker.enter(Phase::CommittingLayout)?;
    data_dirs::advance_generations(&broker.info.data_dirs)?;
    sequence::keep_advancing(broker.info.data_dirs.paths().map(Into::into).collect())
        .map_err(|error| Error::system("cannot start threads", error))?;
    broker.enter(Phase::Serving)?;
    broker.admin.set_ready(true);
    broker.announce()?;
    broker.serve()?;
    broker.stop()
}

fn bind_optional(setting: &'static str, address: &Option<HostPort>) -> Result<Option<Listeners>, Error> {
    address
        .as_ref()
        .map(|address| bind(address, 1).map_err(|error| Error::listen(setting, address, error)))
        .transpose()
}

/// Binds the first free port at or above the default, because brokers on one machine have the same default
/// admin port. After `ATTEMPTS` ports, it lets the kernel choose one.
fn bind_next_free(default: &HostPort) -> io::Result<Listeners> {
    const ATTEMPTS: usize = 100;
    for port in (default.port..=u16::MAX).take(ATTEMPTS).chain([0]) {
        match try_bind(&HostPort { port, ..default.clone() }, 1) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {}
            Ok(bound) if port != default.port => {
                broker_log::warn!(%default, address = %bound.address, "the default admin port is in use, so the next free one is used; set admin to choose one");
                return Ok(bound);
            }
            outcome => return outcome,
        }
    }
    Err(io::ErrorKind::AddrInUse.into())
}

/// Binds the client listeners, with one socket per shard for each.
fn bind_listeners(config: &Config, shards: usize) -> Result<(Vec<ClientListener>, Vec<Listeners>), Error> {
    let listeners = config.client_listeners().map_err(Error::other)?;
    let bound = listeners.iter().map(|listener| {
        let setting = if config.listeners.0.is_empty() { "listen" } else { "listeners" };
        let sockets =
            bind(&listener.listen, shards).map_err(|e| Error::listen(setting, &listener.listen, e))?;
        let client_listener = ClientListener {
            name: listener.name.as_str().into(),
            protocol: listener.protocol,
            address: sockets.address,
            advertised: advertised(listener, sockets.address.port()),
        };
        Ok((client_listener, sockets))
    });
    Ok(bound.collect::<Result<Vec<_>, Error>>()?.into_iter().unzip())
}

/// The advertised address: as configured, else the listening host, or this machine's name for a wildcard
/// address.
fn advertised(listener: &Listener, actual_port: u16) -> HostPort {
    if let Some(address) = &listener.advertise {
        return address.clone();
    }
    let host = &listener.listen.host;
    let host = if matches!(host.as_str(), "0.0.0.0" | "::" | "") { host_name() } else { host.clone() };
    HostPort { host, port: actual_port }
}

/// The bound sockets and their settings.
struct Sockets {
    /// Indexed by listener, then by shard.
    kafka: Vec<Vec<TcpListener>>,
    http: broker_http::server::Sockets,
    /// One per shard; empty on a standalone node.
    internal: Vec<TcpListener>,
    /// One per shard; empty if the ZooKeeper port is not bound.
    zookeeper: Vec<TcpListener>,
    /// The TLS configuration of each listener that has one.
    listener_tls: Vec<Option<ListenerTls>>,
    per_ip: Option<Arc<PerIpLimits>>,
}

/// The main thread's view of the running shards.
struct Broker {
    info: Arc<BrokerInfo>,
    admin: Arc<Admin>,
    phase: watch::Sender<Phase>,
    events: mpsc::Receiver<Event>,
    executors: Vec<runtime::ExecutorThread<()>>,
    systemd: Notifier,
    stop_signal: Option<i32>,
}

impl Broker {
    fn start(
        info: Arc<BrokerInfo>,
        sockets: Sockets,
        oauth_keys: Arc<JwksCache>,
        bucket: Option<ObjectBucket>,
        membership: Option<LocalCluster>,
        rejects_unenforced_acls: bool,
    ) -> Result<Broker, Error> {
        let (event_sender, events) = mpsc::channel();
        signals::forward(event_sender.clone())
            .map_err(|error| Error::system("cannot wait for signals", error))?;
        let checks = info.data_dirs.paths().map(|path| (path.to_owned(), disk_watch::write_check(path)));
        let failures = event_sender.clone();
        let on_failure = move |position, reason| drop(failures.send(Event::DiskFailed(position, reason)));
        disk_watch::start(checks.collect(), disk_watch::timeout(&info.config), on_failure)
            .map_err(|error| Error::system("cannot start threads", error))?;
        let (phase, phases) = watch::channel(Phase::Starting);
        let background = Background::start(info.config.log_cleaner_threads as usize)
            .map_err(|error| Error::system("cannot start threads", error))?;
        let connection_count = Arc::new(AtomicUsize::new(0));
        let mut internal = sockets.internal.into_iter();
        let mut zookeeper = sockets.zookeeper.into_iter();
        let mut kafka: Vec<_> = sockets.kafka.into_iter().map(Vec::into_iter).collect();
        let mut executors = Vec::new();
        let mesh_builders = mesh(&info.progress_signals);
        let (client_metrics, client_metrics_jobs) = Collector::new(&info.config);
        let (http, registry_jobs) =
            HttpShared::new(info.config.http_listener().map_err(Error::other)?, &sockets.listener_tls);
        // HTTP starts before the shards, so that an operator can monitor a long recovery.
        let admin = Arc::new(Admin::new(
            Arc::clone(&info),
            mesh_builders[0].handle(),
            Arc::clone(&client_metrics),
            Arc::clone(&http),
        ));
        broker_http::server::start(
            Arc::clone(&admin),
            sockets.http,
            broker_admin::setup(client_metrics_jobs),
            registry_jobs,
        )
        .map_err(|error| Error::system("cannot serve HTTP", error))?;
        for mesh_builder in mesh_builders {
            let id = mesh_builder.id();
            let task = ShardTask {
                mesh_builder,
                info: info.clone(),
                oauth_keys: Arc::clone(&oauth_keys),
                bucket: bucket.clone().map(|bucket| Box::new(bucket) as _),
                client_metrics: Arc::clone(&client_metrics),
                http: Arc::clone(&http),
                on_listening: membership.clone().filter(|_| id == CONTROLLER_SHARD).map(
                    |membership| -> Hook {
                        Box::new(|shard| Box::pin(local_cluster::become_voter(shard, membership)))
                    },
                ),
                provision: (id == CONTROLLER_SHARD)
                    .then(|| -> Hook { Box::new(|shard| Box::pin(provision(shard))) }),
                kafka_sockets: kafka.iter_mut().filter_map(Iterator::next).collect(),
                internal_socket: internal.next(),
                zookeeper_socket: zookeeper.next(),
                listener_tls: sockets.listener_tls.clone(),
                per_ip: sockets.per_ip.clone(),
                rejects_unenforced_acls,
                background: background.clone(),
                connection_count: connection_count.clone(),
                phases: phases.clone(),
                events: event_sender.clone(),
            };
            let options = ExecutorOptions {
                core: info.cores_are_pinned.then_some(info.cores[id.0]),
                name: format!("shard-{id}"),
                event_loop: info.event_loop,
                may_fall_back: info.config.io_backend == IoBackend::Auto,
                spin_before_park: Duration::from_micros(info.config.spin_before_park_us),
                ..ExecutorOptions::default()
            };
            let executor = runtime::spawn_executor(options, move || task.run());
            executors
                .push(executor.map_err(|error| Error::system(format!("cannot start shard {id}"), error))?);
        }
        Ok(Broker {
            info,
            admin,
            phase,
            events,
            executors,
            systemd: Notifier::from_environment(),
            stop_signal: None,
        })
    }

    /// Moves all shards to `phase`, and waits until they have completed it.
    fn enter(&mut self, phase: Phase) -> Result<(), Error> {
        self.broadcast_phase(phase);
        self.wait_for(phase)
    }

    fn broadcast_phase(&self, phase: Phase) {
        self.phase.send_replace(phase);
        // A sleeping shard may miss the channel's wakeup.
        self.info.progress_signals.iter().for_each(|progress_signal| progress_signal.wake());
    }

    /// Waits until every shard has reported `phase`. In the phases before `Serving`, a stop signal ends the
    /// process immediately. From `Serving` on, it is deferred.
    fn wait_for(&mut self, phase: Phase) -> Result<(), Error> {
        let mut pending_shards = self.info.shard_count();
        while pending_shards > 0 {
            match self.events.recv().expect("the signal thread holds a sender") {
                Event::PhaseCompleted(_, reached) => pending_shards -= usize::from(reached == phase),
                Event::Failed(shard, reason) => return Err(Error::ShardStopped { shard: shard.0, reason }),
                Event::DiskFailed(position, reason) => return Err(self.disk_failed(position, reason)),
                Event::Signal(signal) if phase <= Phase::CommittingLayout => {
                    // No client has been accepted yet, so there is nothing to drain, and recovery can be
                    // repeated.
                    broker_log::info!(signal, "shutdown requested during startup");
                    std::process::exit(0);
                }
                Event::Signal(signal) => self.stop_signal = Some(signal),
            }
        }
        Ok(())
    }

    fn disk_failed(&self, position: usize, reason: String) -> Error {
        data_dirs::record_failure(&self.info.data_dirs, position, &reason);
        disk_watch::disconnect();
        Error::DiskFailed { position, reason }
    }

    /// Reports readiness on stdout, in the ready file, to systemd and in the log.
    fn announce(&self) -> Result<(), Error> {
        // A closed stdout is not fatal.
        let _ = io::stdout().write_all(summary(&self.info).as_bytes());
        if let Some(path) = &self.info.config.ready_file {
            ready_file::write(path, &self.info).map_err(|error| {
                Error::system(format!("cannot write the ready file {}", path.display()), error)
            })?;
        }
        let main = self.info.main_listener();
        self.systemd.ready(&format!("serving Kafka clients on {}", main.address));
        for warning in security::exposure_warnings(&self.info) {
            broker_log::warn!("{warning}");
        }
        broker_log::info!(
            node_id = self.info.config.node_id,
            kafka = %main.address,
            advertised = %main.advertised,
            admin = %self.info.admin_address,
            shards = self.info.shard_count(),
            build = broker_admin::pages::BUILD,
            start_ms = self.info.started.elapsed().as_millis() as u64,
            "ready"
        );
        Ok(())
    }

    /// Blocks until a stop signal or a failure. Pings systemd's watchdog as long as all shards respond.
    fn serve(&mut self) -> Result<(), Error> {
        let mut last_pongs: Vec<Option<u64>> = vec![None; self.info.shard_count()];
        while self.stop_signal.is_none() {
            let event = match self.systemd.watchdog_interval {
                None => self.events.recv().map_err(|_| mpsc::RecvTimeoutError::Disconnected),
                Some(interval) => self.events.recv_timeout(interval),
            };
            match event {
                Ok(Event::Signal(signal)) => self.stop_signal = Some(signal),
                Ok(Event::Failed(shard, reason)) => {
                    return Err(Error::ShardStopped { shard: shard.0, reason });
                }
                Ok(Event::DiskFailed(position, reason)) => return Err(self.disk_failed(position, reason)),
                Ok(Event::PhaseCompleted(..)) => {}
                Err(mpsc::RecvTimeoutError::Timeout) => {
                    let is_alive = |(progress_signal, last): (&Arc<ProgressSignal>, &Option<u64>)| {
                        last.is_none_or(|previous| progress_signal.pongs() > previous)
                    };
                    if self.info.progress_signals.iter().zip(&last_pongs).all(is_alive) {
                        self.systemd.watchdog();
                        for (progress_signal, last_pongs) in
                            self.info.progress_signals.iter().zip(&mut last_pongs)
                        {
                            *last_pongs = Some(progress_signal.pongs());
                            progress_signal.ping();
                        }
                    }
                }
                Err(mpsc::RecvTimeoutError::Disconnected) => {
                    unreachable!("the signal thread holds a sender")
                }
            }
        }
        Ok(())
    }

    fn stop(&mut self) -> Result<(), Error> {
        broker_log::info!(signal = self.stop_signal, "stopping");
        self.systemd.stopping();
        self.enter(Phase::ControlledShutdown)?;
        self.admin.set_ready(false);
        self.enter(Phase::Draining)?;
        self.enter(Phase::Closing)?;
        if let Err(error) = data_dirs::advance_generations(&self.info.data_dirs) {
            broker_log::warn!(%error, "cannot record the shutdown in the data directories");
        }
        self.broadcast_phase(Phase::Stopped);
        for executor in self.executors.drain(..) {
            executor.join().map_err(|error| {
                Error::system("a shard terminated abnormally", io::Error::other(error.to_string()))
            })?;
        }
        if let Some(path) = &self.info.config.ready_file {
            let _ = std::fs::remove_file(path);
        }
        broker_log::info!(uptime_s = self.info.started.elapsed().as_secs(), "stopped cleanly");
        Ok(())
    }
}

/// Creates the users and topics that the configuration names.
async fn provision(shard: Rc<Shard>) {
    pending_users::apply(&shard).await;
    initial_topics::create(&shard).await;
}
