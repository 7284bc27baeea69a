//! The main task of a shard: starts its components in order, and stops them at shutdown.

use std::cell::{Cell, OnceCell, RefCell};
use std::net::TcpListener;
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use broker_config::live::LiveConfig;
use broker_config::settings::zookeeper::tree_settings;
use broker_engine::controller::{self, CONTROLLER_SHARD, ControllerConfig, ShardMetadata};
use broker_engine::coordinators::changes::ShardChange;
use broker_engine::coordinators::groups::{self, Groups};
use broker_engine::data::append_queue::AppendQueue;
use broker_engine::data::host::AppendHost;
use broker_engine::data::sessions::{FetchSessions, SessionLimits};
use broker_engine::links::rpc::RpcClient;
use broker_engine::logs::moves;
use broker_engine::metadata::MetadataHost;
use broker_engine::metrics::ShardMetrics;
use broker_engine::mirror::MirrorState;
use broker_engine::node::{BrokerInfo, Error};
use broker_engine::remote::{self, RemoteSettings, RemoteState};
use broker_engine::repair;
use broker_engine::share::{self, HostedSharePartitions};
use broker_engine::transactions::config::transaction_config_with_limits;
use broker_engine::transactions::{Transactions, peers};
use broker_engine::znodes::Znodes;
use broker_runtime::budget::Budget;
use broker_runtime::mesh::MeshBuilder;
use broker_runtime::{self as runtime, Background};
use broker_transport::cluster::{self, Cluster, Purpose};
use broker_transport::net::listener::{ListenerHandle, ListenerId};
use coord::metadata::MetadataImage;
use futures::future::LocalBoxFuture;
use storage::remote::Bucket;
use tokio::sync::watch;

use crate::access::{discovery, login, reload};
use crate::client_metrics::Collector;
use crate::control::Control;
use crate::net::per_ip::PerIpLimits;
use crate::net::table::request_recorder;
use crate::net::{ConnectionLimits, Net, Services, accept};
use crate::security::jwks::JwksCache;
use crate::security::tls::ListenerTls;
use crate::shard::event::{Event, Phase};
use crate::shard::http::HttpShared;
use crate::shard::quotas::ClientQuotas;
use crate::shard::{Replication, Shard};
use crate::zookeeper::{self, relay};
use crate::{api, audit};

/// Work that the process runs on the controller shard during startup.
pub type Hook = Box<dyn FnOnce(Rc<Shard>) -> LocalBoxFuture<'static, ()> + Send>;

/// The inputs of one shard, which are sent to its thread.
pub struct ShardTask {
    /// This shard's endpoint of the mesh.
    pub mesh_builder: MeshBuilder<Shard>,
    /// The state that all shards share.
    pub info: Arc<BrokerInfo>,
    /// The keys that verify OAUTHBEARER tokens.
    pub oauth_keys: Arc<JwksCache>,
    /// The bucket of tiered storage.
    pub bucket: Option<Box<dyn Bucket + Send>>,
    /// The queue of the metrics that clients push.
    pub client_metrics: Arc<Collector>,
    /// The state shared with the HTTP threads.
    pub http: Arc<HttpShared>,
    /// One socket for each Kafka listener.
    pub kafka_sockets: Vec<TcpListener>,
    /// The socket for other nodes. A standalone node has none.
    pub internal_socket: Option<TcpListener>,
    /// The socket for ZooKeeper clients.
    pub zookeeper_socket: Option<TcpListener>,
    /// The TLS settings of each Kafka listener, followed by those of the ZooKeeper port.
    pub listener_tls: Vec<Option<ListenerTls>>,
    /// The threads for long computations.
    pub background: Background,
    /// The number of client connections of all shards.
    pub connection_count: Arc<AtomicUsize>,
    /// The connection limits by client address.
    pub per_ip: Option<Arc<PerIpLimits>>,
    /// Whether startup fails if the cluster has ACLs but no authorizer. Set if the authorizer is off only
    /// because that is Kafka's default: omitting the setting must not expose a secured cluster.
    pub rejects_unenforced_acls: bool,
    /// Runs in the background once the shard listens.
    pub on_listening: Option<Hook>,
    /// Completes before the shard reports `Phase::Serving`.
    pub provision: Option<Hook>,
    /// The lifecycle phase that the main thread has instructed the shards to enter.
    pub phases: watch::Receiver<Phase>,
    /// The channel for reporting completed phases and failures to the main thread.
    pub events: mpsc::Sender<Event>,
}

impl ShardTask {
    /// Runs the shard through all phases.
    pub fn run(self) -> LocalBoxFuture<'static, ()> {
        let (id, events) = (self.mesh_builder.id(), self.events.clone());
        Box::pin(async move {
            let _ = match self.run_phases().await {
                Ok(()) => Ok(()),
                Err(Error::DiskFailed { position, reason }) => {
                    events.send(Event::DiskFailed(position, reason))
                }
                Err(error) => events.send(Event::Failed(id, error.to_string())),
            };
        })
    }

    async fn run_phases(mut self) -> Result<(), Error> {
        let info = self.info.clone();
        let id = self.mesh_builder.id();
        let progress_signal = info.progress_signals[id.0].clone();
        runtime::spawn(progress_signal.clone().run());
        // Startup and shutdown count as in-flight work, so that the watchdog wakes the shard if they stall.
        let starting = progress_signal.begin_work();
        // Probe all directories, because a shard also writes to the others when it moves a replica.
        for path in info.data_dirs.paths().filter(|_| runtime::disk::uses_glommio(info.file_access)) {
            let probed = runtime::probe::disable_polled_io(path, id.0).await;
            probed.map_err(|source| Error::DataDir { path: path.to_owned(), source })?;
        }
        let budget = Budget::new(info.shard_memory().request_bytes);
        let request_bytes_max = info.config.socket_request_max_bytes as usize;
        let shard = Rc::new(Shard {
            id,
            broker: info.clone(),
            control: &Control,
            oauth_keys: self.oauth_keys,
            client_metrics: self.client_metrics,
            http: self.http,
            schemas: Default::default(),
            metrics_subscriptions: RefCell::default(),
            znode_relays: Default::default(),
            mesh: self.mesh_builder.build(),
            cluster: Cluster::new(
                info.cluster.clone(),
                id,
                request_bytes_max,
                budget.clone(),
                progress_signal.clone(),
            ),
            budget,
            metrics: ShardMetrics::default(),
            progress_signal: progress_signal.clone(),
            background: self.background,
            net: OnceCell::new(),
            metadata: ShardMetadata::new(ControllerConfig::new(&info)),
            live_config: RefCell::new(Rc::new(LiveConfig::resolve(&info.config, &MetadataImage::new()))),
            events: self.events.clone(),
            store: OnceCell::new(),
            moves: Default::default(),
            append_queue: AppendQueue::default(),

            fetch_sessions: RefCell::new(FetchSessions::new(session_limits(&info), id.0, info.shard_count())),
            replication: Replication::new(info.budgets.catch_up.clone()),
            groups: Groups::new(groups::config::group_config(&info.config))
                .with_shard_memory(info.shard_memory_bytes),
            transactions: Transactions::new(transaction_config_with_limits(
                &info.config,
                info.shard_memory_bytes,
            )),
            share_partitions: HostedSharePartitions::new(info.shard_memory_bytes),
            remote: RemoteState::new(RemoteSettings::for_broker(&info)),
            mirrors: MirrorState::new(Duration::from_secs(1)),
            are_mirrors_open: Cell::new(false),
            znodes: Znodes::new(tree_settings(
                &info.config,
                info.shard_memory_bytes * info.shard_count() as u64,
            )),
            inter_broker_rpc: RpcClient::new(Purpose::Transactions),
            console_rpc: RpcClient::new(Purpose::Console),
            quotas: ClientQuotas::default(),
            is_closing: Cell::new(false),
            is_draining: watch::Sender::new(false),
        });
        shard.join_mesh();
        if let Some(internal) = self.internal_socket.take() {
            let listening = cluster::listen(&shard.cluster, internal);
            listening.map_err(|error| Error::system("cannot listen for cluster nodes", error))?;
        }
        load(&shard).await?;
        if self.rejects_unenforced_acls
            && shard.live_config().authorizer.is_none()
            && !shard.image().security().acls.is_empty()
        {
            return Err(Error::Other(
                "the cluster has ACLs, but authorizer.class.name is not set, which would disable them; set it to \
                 org.apache.kafka.metadata.authorizer.StandardAuthorizer, or to the empty value"
                    .to_owned(),
            ));
        }
        if id == CONTROLLER_SHARD {
            audit::start(&info.config);
            runtime::spawn(report_suppressed_logs(Rc::clone(&shard)));
        }
        let report_phase = |phase| {
            let _ = self.events.send(Event::PhaseCompleted(id, phase));
        };
        report_phase(Phase::Starting);

        wait_for_phase(&mut self.phases, Phase::CommittingLayout).await;
        let is_first_of_directory = info.data_dirs.ids.locate(id.0).1 == 0;
        if is_first_of_directory {
            shard.finish_opening().await?;
        }
        // Open the network layer before any shard accepts clients, because their connections may move to this
        // shard.
        let net = open_net(&shard, Arc::clone(&self.connection_count));
        if let Some(limits) = self.per_ip {
            shard.http.per_ip.get_or_init(|| Arc::clone(&limits));
            net.per_ip.get_or_init(|| limits);
        }
        for (index, tls) in self.listener_tls.iter().cloned().enumerate() {
            if let Some(tls) = tls {
                net.set_tls(ListenerId(index as u16), tls);
            }
        }
        report_phase(Phase::CommittingLayout);

        wait_for_phase(&mut self.phases, Phase::Serving).await;
        if !is_first_of_directory {
            shard.finish_opening().await?;
        }
        shard.notify_coordinators(ShardChange::AppendsEnabled);
        peers::serve(&shard, broker_engine::mirror::steps::handle);
        api::console_links::serve(&shard);
        relay::serve(&shard);
        repair::start(&shard).await;
        shard.open_replication();

        remote::start(&shard, self.bucket.take().map(|bucket| Rc::from(bucket as Box<dyn Bucket>)));
        controller::start::subscribe(&shard).await;
        shard.open_mirrors();
        if is_first_of_directory {
            runtime::spawn(moves::resume(Rc::clone(&shard)));
        }
        let mut acceptors = Vec::new();
        for (index, socket) in self.kafka_sockets.into_iter().enumerate() {
            let backlog = info.config.socket_listen_backlog_size;
            let listening = accept::listen(net.clone(), socket, backlog, ListenerId(index as u16));
            acceptors.push(listening.map_err(|error| Error::system("cannot listen for clients", error))?);
        }
        if let Some(socket) = self.zookeeper_socket.take() {
            let listening = zookeeper::listener::listen(&shard, socket);
            listening.map_err(|error| Error::system("cannot listen for ZooKeeper clients", error))?;
        }
        if id == CONTROLLER_SHARD {
            runtime::spawn(zookeeper::listener::bind_when_free(Rc::clone(&shard)));
        }
        if let Some(hook) = self.on_listening {
            runtime::spawn_boxed(hook(Rc::clone(&shard)));
        }
        let registry = info.chroot_registry.as_ref().filter(|_| id == CONTROLLER_SHARD);
        let registration =
            registry.map(|registry| zookeeper::listener::listen_privately(&shard, registry)).transpose();
        let registration =
            registration.map_err(|error| Error::system("cannot register with the local clusters", error))?;
        runtime::spawn(net.clone().sweep());
        runtime::spawn(share::resume::run(Rc::clone(&shard)));
        if id == CONTROLLER_SHARD {
            runtime::spawn(reload::reload_on_change(Rc::clone(&shard), self.listener_tls));
            controller::membership::wait_until_unfenced(&*shard).await;
            controller::membership::warn_of_address_problems(&*shard);
            discovery::wait_for_bootstrap_users(&shard).await;
            runtime::spawn(audit::write_summaries_periodically());
            if info.config.audit_topic_enable {
                runtime::spawn(audit::topic::run(Rc::clone(&shard)));
            }
        }
        if let Some(hook) = self.provision {
            hook(Rc::clone(&shard)).await;
        }
        report_phase(Phase::Serving);
        drop(starting);

        wait_for_phase(&mut self.phases, Phase::ControlledShutdown).await;
        drop(registration);
        if id == CONTROLLER_SHARD {
            // The topic may be unavailable after the handover, as when the whole cluster stops.
            audit::topic::flush().await;
            let timeout = Duration::from_millis(info.config.shutdown_timeout_ms);
            let has_clients = || self.connection_count.load(Ordering::Relaxed) > 0;
            controller::membership::controlled_shutdown(&shard, timeout, has_clients).await;
        }
        report_phase(Phase::ControlledShutdown);

        wait_for_phase(&mut self.phases, Phase::Draining).await;
        let _stopping = progress_signal.begin_work();
        acceptors.iter().for_each(ListenerHandle::stop);
        shard.znodes.stop_listening();
        shard.is_draining.send_replace(true);
        shard.notify_coordinators(ShardChange::Draining);
        shard.znodes.connections.close_all();
        net.drain(Duration::from_millis(info.config.shutdown_timeout_ms)).await;
        if id == CONTROLLER_SHARD {
            audit::topic::close().await;
        }
        report_phase(Phase::Draining);

        wait_for_phase(&mut self.phases, Phase::Closing).await;
        shard.shutdown().await?;
        report_phase(Phase::Closing);

        wait_for_phase(&mut self.phases, Phase::Stopped).await;
        Ok(())
    }
}

/// Loads the metadata and opens the logs. The mesh must be running.
async fn load(shard: &Rc<Shard>) -> Result<(), Error> {
    let info = &shard.broker;
    let path = info.data_dirs.path(shard.directory());
    let disk =
        runtime::disk::open(path, info.shard_free_buffer_bytes(), info.file_access, &shard.progress_signal)
            .await;
    let disk = disk.map_err(|error| Error::Other(error.to_string()))?;
    controller::start::load(shard, disk.clone()).await?;
    shard.open_logs(disk).await?;
    if shard.id == CONTROLLER_SHARD && info.cluster.is_some() {
        runtime::spawn(discovery::run(Rc::clone(shard)));
    }
    Ok(())
}

/// Kafka's constant `MIN_INCREMENTAL_FETCH_SESSION_EVICTION_MS`.
const SESSION_EVICTION_MS: i64 = 120_000;

fn session_limits(info: &BrokerInfo) -> SessionLimits {
    SessionLimits {
        slots: (info.config.max_incremental_fetch_session_cache_slots as usize).div_ceil(info.shard_count()),
        partitions: info.shard_max_session_partitions(),
        evict_idle_ms: SESSION_EVICTION_MS,
    }
}

async fn wait_for_phase(phases: &mut watch::Receiver<Phase>, phase: Phase) {
    // An error means that the main thread has exited, so the process is ending.
    let _ = phases.wait_for(|current| *current >= phase).await;
}

fn open_net(shard: &Rc<Shard>, connection_count: Arc<AtomicUsize>) -> Rc<Net> {
    let [for_dispatch, for_congestion, for_moves, for_quotas, for_logins] =
        std::array::from_fn(|_| shard.clone());
    let services = Services {
        dispatch: Box::new(move |connection, frame| api::dispatch(&for_dispatch, connection, frame)),
        is_congested: Box::new(move |cx| for_congestion.mesh.is_congested(cx)),
        record_request: request_recorder(shard.clone()),
        connection_throttle_ms: Box::new(move |address| {
            for_quotas.quotas.record_connection(&for_quotas, address)
        }),
        on_certificate_rejected: Box::new(move |connection, reason| {
            login::record_auth_failure(&for_logins, connection, login::CERTIFICATE_MECHANISM, reason);
        }),
        hand_over: Box::new(move |target, moved| for_moves.move_connection(target, moved)),
    };
    let net = Net::new(
        shard.id,
        ConnectionLimits::from(&shard.live_config().config),
        shard.budget.clone(),
        shard.progress_signal.clone(),
        connection_count,
        services,
    );
    assert!(shard.net.set(net.clone()).is_ok(), "the network layer is opened once");
    net
}

/// Suppresses repeated log lines and reports their number, until the shard is closed.
async fn report_suppressed_logs(shard: Rc<Shard>) {
    let Some(suppression) = broker_log::subscriber::Suppression::start() else { return };
    while !shard.is_closing.get() {
        runtime::sleep(Duration::from_secs(1)).await;
        suppression.report();
    }
    suppression.stop();
}
