//! This broker's membership in its cluster: registration, heartbeats and controlled shutdown. Runs on
//! shard 0.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use broker_runtime::placement::ShardId;
use coord::config::list_elements;
use coord::metadata::decide::FEATURES;
use coord::metadata::{Endpoint, PRIMARY_DIRECTORY, advertised};
use coord::types::BrokerId;
use futures::future::select;
use protocol::ErrorCode;
use protocol::messages::broker_heartbeat::BrokerHeartbeatRequest;
use protocol::messages::broker_registration::{BrokerRegistrationRequest, Feature, Listener};
use protocol::messages::update_raft_voter::{self, UpdateRaftVoterRequest};
use storage::MonotonicMs;
use storage::data_dir::FormatVersion;
use tokio::sync::Notify;
use uuid::Uuid;

use super::config::millis;
use super::control::call_controller;
use super::host::{ControllerHost, wait_for_image};
use super::{ControllerError, rejoin};
use crate::metadata::departures::REDIRECT_PERIOD;

const LOGGER: &str = "broker::controller::membership";

const REGISTRATION_VERSION: i16 = 4;
const HEARTBEAT_VERSION: i16 = 1;
const UPDATE_VOTER_VERSION: i16 = 0;
/// The delay between registration attempts, and between heartbeats while the broker is fenced.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// How long one attempt waits for an active controller.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a registration may fail before a warning. A healthy quorum can need several election timeouts, if
/// its votes split.
const REGISTRATION_WARNING_DELAY: Duration = Duration::from_secs(10);
/// How long startup waits for the broker to be unfenced.
const UNFENCE_TIMEOUT: Duration = Duration::from_secs(5);

/// The state of this broker's registration. Lives on shard 0.
#[derive(Default)]
pub struct Membership {
    incarnation_id: Cell<Uuid>,
    broker_epoch: Cell<i64>,
    /// The start of the current session timeout: when the broker registered, began to send heartbeats, or
    /// sent the last one that got a response.
    last_contact_ms: Cell<MonotonicMs>,
    /// Whether the broker has requested a controlled shutdown.
    wants_shutdown: Cell<bool>,
    /// Whether the controller has approved the shutdown.
    is_shutdown_approved: Cell<bool>,
    /// The shards that reject appends because their disk is full.
    full_shards: RefCell<BTreeSet<ShardId>>,
    heartbeat_now: Notify,
}

impl Membership {
    /// Records whether a shard's disk is full, and triggers an immediate heartbeat to notify the active
    /// controller.
    pub fn set_disk_full(&self, shard: ShardId, is_full: bool) {
        match is_full {
            true => self.full_shards.borrow_mut().insert(shard),
            false => self.full_shards.borrow_mut().remove(&shard),
        };
        self.heartbeat_now.notify_one();
    }

    /// Whether any shard rejects appends because its disk is full.
    pub fn has_full_disk(&self) -> bool {
        !self.full_shards.borrow().is_empty()
    }

    /// The id under which this process registers; nil before its first attempt.
    pub fn incarnation_id(&self) -> Uuid {
        self.incarnation_id.get()
    }

    /// When this broker last had contact with the active controller.
    pub(super) fn last_contact_ms(&self) -> MonotonicMs {
        self.last_contact_ms.get()
    }
}

/// Registers this broker, retrying indefinitely. `is_new` means that its disk has no usable data from earlier
/// runs. Returns a log index at or after the registration's entry.
pub(super) async fn register<H: ControllerHost>(shard: &Rc<H>, mut is_new: bool) -> u64 {
    if is_new {
        rejoin::mark_logs_stale(&**shard);
    }
    let membership = &shard.metadata().membership;
    membership.incarnation_id.set(rejoin::next_incarnation(&**shard));
    let start_ms = shard.now_ms();
    let (mut has_warned, mut is_verified) = (false, is_new);
    loop {
        let attempt = async {
            if !is_verified {
                rejoin::verify_log(shard).await?;
                is_verified = true;
            }
            try_register(shard, is_new).await
        };
        match attempt.await {
            Ok((Ok(broker_epoch), index)) => {
                rejoin::confirm_incarnation(&**shard, membership.incarnation_id.get(), broker_epoch);
                membership.broker_epoch.set(broker_epoch);
                membership.last_contact_ms.set(shard.now_ms());
                broker_log::info!(broker_epoch, "registered with the active controller");
                return index;
            }
            Ok((Err(ErrorCode::INVALID_VOTER_KEY), _)) => rejoin::remove_stale_voter(shard).await,
            Ok((Err(ErrorCode::INVALID_REGISTRATION), _)) if !is_new => {
                broker_log::warn!(
                    "the data directory was restored from a backup; its replicas have to catch up before they can lead"
                );
                rejoin::mark_logs_stale(&**shard);
                is_new = true;
            }
            Ok((Err(error), _)) => broker_log::warn!(
                error = error.name(),
                "the active controller rejected this broker's registration; retrying"
            ),
            Err(error) => {
                if !has_warned && shard.now_ms() - start_ms > millis(REGISTRATION_WARNING_DELAY) {
                    has_warned = true;
                    let voters: Vec<_> = shard.controller_config().voters.iter().map(|id| id.0).collect();
                    broker_log::warn!(
                        %error,
                        ?voters,
                        "waiting for a majority of controller_quorum_voters; start these nodes, or see \"A node waits for controllers\" in docs/troubleshoot.md"
                    );
                }
            }
        }
        shard.sleep(RETRY_BACKOFF).await;
    }
}

async fn try_register<H: ControllerHost>(
    shard: &Rc<H>,
    is_new: bool,
) -> Result<(Result<i64, ErrorCode>, u64), ControllerError> {
    let config = shard.controller_config();
    let cluster_id = shard.known_cluster_id();
    let listener = |endpoint: &Endpoint| Listener {
        name: Cow::Owned(endpoint.listener.clone()),
        host: Cow::Owned(endpoint.host.clone()),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
        ..Default::default()
    };
    let features = FEATURES.iter().map(|feature| Feature {
        name: Cow::Borrowed(feature.name),
        min_supported_version: feature.min_level,
        max_supported_version: feature.max_level,
        ..Default::default()
    });
    let request = BrokerRegistrationRequest {
        broker_id: shard.broker_id().0,
        cluster_id: match cluster_id.is_nil() {
            true => Cow::Borrowed(""),
            false => Cow::Owned(protocol::uuid_text(cluster_id)),
        },
        incarnation_id: shard.metadata().membership.incarnation_id.get(),
        listeners: config.client_endpoints.iter().chain(&config.cluster_endpoint).map(listener).collect(),
        features: features.collect(),
        rack: config.rack.as_deref().map(Cow::Borrowed),
        shards: i16::try_from(config.shards).unwrap_or(0),
        log_dirs: [&[shard.metadata().directory_id.get()], &shard.log_dirs().online[..]].concat(),
        offline_log_dirs: shard.log_dirs().offline.clone(),
        log_dir_paths: shard.log_dirs().paths.iter().map(Cow::from).collect(),
        cordoned_log_dirs: list_elements(&shard.log_dirs().cordoned).map(Cow::from).collect(),
        previous_broker_epoch: if is_new { -1 } else { rejoin::previous_broker_epoch(&**shard) },
        ..Default::default()
    };
    call_controller(shard, &request, REGISTRATION_VERSION, ATTEMPT_TIMEOUT, |response| {
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok(response.broker_epoch),
            error => Err(error),
        }
    })
    .await
}

/// Reports the directory id of a controller-only node to the active controller. The report is unconditional,
/// because the local image may be too old to show whether the id is registered.
pub(super) async fn report_directory<H: ControllerHost>(shard: Rc<H>) {
    let Some(endpoint) = &shard.controller_config().cluster_endpoint else { return };
    let directory = shard.metadata().directory_id.get();
    while !shard.is_closing() && directory == shard.metadata().directory_id.get() {
        let request = UpdateRaftVoterRequest {
            cluster_id: None,
            current_leader_epoch: -1,
            voter_id: shard.broker_id().0,
            voter_directory_id: directory,
            listeners: vec![update_raft_voter::Listener {
                name: Cow::Borrowed(&endpoint.listener),
                host: Cow::Borrowed(&endpoint.host),
                port: endpoint.port,
                ..Default::default()
            }],
            ..Default::default()
        };
        let call = call_controller(&shard, &request, UPDATE_VOTER_VERSION, ATTEMPT_TIMEOUT, |response| {
            ErrorCode(response.error_code)
        });
        match call.await {
            Ok((ErrorCode::NONE, index)) => {
                // A new node that is not among the configured voters has ignored the quorum until now.
                if let Some(quorum) = shard.metadata().quorum() {
                    quorum.accept_messages();
                }
                shard.metadata().applied.wait_for(index).await;
                return rejoin::become_voter(Rc::clone(&shard)).await;
            }
            Ok((ErrorCode::INVALID_VOTER_KEY, _)) => {
                rejoin::remove_stale_voter(&shard).await;
                continue;
            }
            Ok((error, _)) => {
                broker_log::error!(
                    error = error.name(),
                    "the active controller rejected this voter's data directory"
                );
            }
            Err(error) => {
                broker_log::debug!(%error, "cannot report this node's directory id: no active controller")
            }
        }
        shard.sleep(ATTEMPT_TIMEOUT).await;
    }
}

/// Sends heartbeats until shutdown.
pub(super) async fn heartbeat_loop<H: ControllerHost>(shard: Rc<H>) {
    let interval = shard.controller_config().heartbeat_interval;
    let timeout = shard.controller_config().session_timeout / 2;
    shard.metadata().membership.last_contact_ms.set(shard.now_ms());
    let mut is_fenced = true;
    while !shard.is_closing() {
        // The timeout detects a lost response: the link may have no other traffic that would reveal its
        // failure.
        let reply = shard.timeout(timeout, heartbeat(&shard)).await;
        match reply.unwrap_or(Err(ControllerError::NotActive)) {
            Ok(Ok(now_fenced)) => {
                if is_fenced && !now_fenced {
                    broker_log::info!("this broker is unfenced");
                }
                is_fenced = now_fenced;
            }
            Ok(Err(ErrorCode::STALE_BROKER_EPOCH | ErrorCode::BROKER_ID_NOT_REGISTERED)) => {
                broker_log::warn!("this broker's registration is no longer valid; registering again");
                register(&shard, false).await;
            }
            Ok(Err(error)) => {
                broker_log::warn!(error = error.name(), "the active controller rejected a heartbeat")
            }
            // Not logged here: `controlled_shutdown` warns if the shutdown is not approved, and after it
            // returns, this node no longer needs its session.
            Err(_) if shard.metadata().membership.wants_shutdown.get() || shard.is_closing() => {}
            Err(error) => broker_log::warn!(%error, "cannot send a heartbeat to the active controller"),
        }
        let delay = if is_fenced { interval.min(RETRY_BACKOFF) } else { interval };
        let membership = &shard.metadata().membership;
        let triggered = std::pin::pin!(membership.heartbeat_now.notified());
        select(triggered, shard.sleep(delay)).await;
    }
}

/// Waits until this broker is listed in Metadata responses and can be assigned partitions. The wait is
/// bounded, because the quorum may have failed since the registration.
pub async fn wait_until_unfenced<H: ControllerHost>(shard: &H) {
    let is_broker = shard.controller_config().is_broker;
    let unfenced = wait_for_image(shard, |image| !is_broker || image.is_active(shard.broker_id()));
    if shard.timeout(UNFENCE_TIMEOUT, unfenced).await.is_none() {
        broker_log::warn!("the active controller has not unfenced this broker yet");
    }
}

/// Logs the advertised addresses of the cluster that would send clients to the wrong broker.
pub fn warn_of_address_problems(shard: &impl ControllerHost) {
    for problem in advertised::problems(shard.image().brokers()) {
        broker_log::warn!("{}", problem.text);
    }
}

/// Sends one heartbeat. Returns whether the broker is fenced.
async fn heartbeat<H: ControllerHost>(shard: &Rc<H>) -> Result<Result<bool, ErrorCode>, ControllerError> {
    let membership = &shard.metadata().membership;
    let directory_of = |full: &ShardId| shard.log_dirs().id_at(shard.log_dirs().locate(full.0).0);
    let full: BTreeSet<Uuid> = membership.full_shards.borrow().iter().map(directory_of).collect();
    let request = BrokerHeartbeatRequest {
        broker_id: shard.broker_id().0,
        broker_epoch: membership.broker_epoch.get(),
        current_metadata_offset: shard.image().next_offset() - 1,
        want_shut_down: membership.wants_shutdown.get(),
        // Controllers of older releases lack `full_log_dirs`, and learn of a full disk from this field.
        offline_log_dirs: match shard.image().format_version() < FormatVersion::V2
            && full.contains(&PRIMARY_DIRECTORY)
        {
            true => vec![shard.metadata().directory_id.get()],
            false => Vec::new(),
        },
        full_log_dirs: full.into_iter().collect(),
        ..Default::default()
    };
    let sent_ms = shard.now_ms();
    let reply = call_controller(shard, &request, HEARTBEAT_VERSION, ATTEMPT_TIMEOUT, |response| {
        match ErrorCode(response.error_code) {
            ErrorCode::NONE => Ok((response.is_fenced, response.should_shut_down)),
            error => Err(error),
        }
    });
    let (outcome, index) = reply.await?;
    membership.last_contact_ms.set(sent_ms);
    Ok(match outcome {
        Ok((is_fenced, is_shutdown_approved)) => {
            if is_shutdown_approved {
                // Apply the leadership changes before this broker stops accepting clients.
                shard.metadata().applied.wait_for(index).await;
                membership.is_shutdown_approved.set(true);
            }
            Ok(is_fenced)
        }
        Err(error) => Err(error),
    })
}

/// Requests a controlled shutdown, and waits up to `timeout` until leadership has moved to other brokers
/// wherever possible. A quorum leader also transfers that role.
pub async fn controlled_shutdown<H: ControllerHost>(
    shard: &Rc<H>,
    timeout: Duration,
    has_clients: impl Fn() -> bool,
) {
    let config = shard.controller_config();
    if config.is_standalone() {
        return;
    }
    let Some(quorum) = shard.metadata().quorum() else { return };
    let deadline = shard.now_ms() + millis(timeout);
    let membership = &shard.metadata().membership;
    if config.is_broker {
        membership.wants_shutdown.set(true);
        membership.heartbeat_now.notify_one();
        let mut leader_seen_ms = shard.now_ms();

        while !membership.is_shutdown_approved.get() && shard.now_ms() < deadline {
            shard.sleep(RETRY_BACKOFF / 10).await;
            if quorum.leadership().leader.is_some() {
                leader_seen_ms = shard.now_ms();
            } else if shard.now_ms() - leader_seen_ms > 3 * millis(config.election_timeout) {
                // The quorum cannot elect a leader, so no controller can move the partition leaders.
                break;
            }
        }
        if membership.is_shutdown_approved.get() {
            // Clients learn the new leaders and coordinators from this broker's error responses.
            // Half of the remaining time is reserved for the quorum.
            let until = shard.now_ms() + millis(REDIRECT_PERIOD).min((deadline - shard.now_ms()) / 2);
            let has_successor = || shard.image().brokers().any(|broker| !broker.fenced);
            while has_clients() && has_successor() && shard.now_ms() < until {
                shard.sleep(RETRY_BACKOFF / 10).await;
            }
        } else {
            broker_log::warn!(
                "the active controller did not approve the controlled shutdown; stopping anyway"
            );
        }
    }
    if let Some(successor) = quorum.transfer_leadership() {
        let me: BrokerId = shard.broker_id();
        let transferred = quorum.wait_for_leadership(move |current| current.leader != me);
        let remaining = Duration::from_millis((deadline - shard.now_ms()).max(0).unsigned_abs());
        if shard.timeout(remaining.min(ATTEMPT_TIMEOUT), transferred).await.is_some() {
            broker_log::info!(heir = successor.0, "transferred leadership of the metadata quorum");
        } else {
            broker_log::info!(heir = successor.0, "timed out transferring leadership of the metadata quorum");
        }
    }
    shard.metadata().applied.close(&quorum).await;
}
