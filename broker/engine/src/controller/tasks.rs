//! Background tasks of the active controller: cluster initialization, leader elections and rebalancing,
//! broker fencing, the growth of internal topics, and token expiry.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use coord::CoordError;
use coord::config::replication_config;
use coord::metadata::decide::{
    AlterCredential, alter_credentials, balance_leaders, clear_stale_elr, create_cluster,
    elect_missing_leaders, fence_broker, grow_internal_topics, remove_expired_tokens,
};
use coord::metadata::heartbeats::DOWN_GRACE_MS;
use coord::metadata::{Decision, MetadataImage, TopicImage};
use coord::security::UserLine;
use coord::types::BrokerId;
use futures::future::OptionFuture;
use storage::MonotonicMs;

use super::config::millis;
use super::host::ControllerHost;
use super::{Controller, ControllerError};

const LOGGER: &str = "broker::controller::duties";

/// The maximum interval between checks for exited brokers and expired sessions.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// If the sleep between two checks takes longer than the session timeout divided by this, the controller
/// itself has stalled (its process was suspended or its machine overloaded), and all sessions restart.
const STALL_DIVISOR: i64 = 3;

/// How often offline partitions are checked for a possible election, if the metadata has changed.
const ELECTION_INTERVAL_MS: i64 = 1_000;

/// How often the replication factors of internal topics are compared with the number of brokers.
const REPLICATION_FACTOR_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Spawns the tasks of `term`. They exit when the term ends.
pub(super) fn spawn_all<H: ControllerHost>(shard: &Rc<H>, term: u64) {
    let config = shard.controller_config();
    let init_shard = Rc::clone(shard);
    shard.spawn(Box::pin(async move {
        if let Err(error) = initialize(&init_shard).await {
            broker_log::info!(term, %error, "the new active controller could not complete its initialization");
        }
    }));
    if let Some(interval) = config.token_expiry_interval {
        shard.spawn(Box::pin(expire_tokens(Rc::clone(shard), term, interval)));
    }
    if !config.is_standalone() {
        shard.spawn(Box::pin(watch_sessions(Rc::clone(shard), term)));
        if !config.internal_topics.is_empty() {
            shard.spawn(Box::pin(add_internal_topic_replicas(Rc::clone(shard), term)));
        }
        if let Some(interval) = config.leader_rebalance_interval {
            shard.spawn(Box::pin(rebalance_leaders(Rc::clone(shard), term, interval)));
        }
    }
}

/// Runs once per term: creates the cluster id and the bootstrap users if they are missing, and clears stale
/// eligible leader replicas. On a standalone node, also elects leaders for partitions that have none.
async fn initialize<H: ControllerHost>(shard: &Rc<H>) -> Result<(), ControllerError> {
    let Some(controller) = shard.metadata().controller.get() else { return Ok(()) };
    let cluster_id = shard.controller_config().cluster_id;
    let cluster_created =
        controller.commit(move |image, context| Ok(create_cluster(image, cluster_id, context)));
    // In a cluster, `watch_sessions` elects the missing leaders instead.
    let is_standalone = shard.controller_config().is_standalone();
    let elected = is_standalone.then(|| controller.commit_with_view(|view| Ok(elect_missing_leaders(view))));
    let elr_cleared = controller.commit_with_view(|view| Ok(clear_stale_elr(view)));
    cluster_created.await?;
    let users = shard.controller_config().bootstrap_users.clone();
    let users_created = controller.commit(move |image, _| create_bootstrap_users(image, users));
    match users_created.await?.0 {
        0 => {}
        users => broker_log::info!(users, "created the initial users from bootstrap_users_file"),
    }
    elr_cleared.await?;
    OptionFuture::from(elected).await.transpose().map(drop)
}

/// Creates the configured users in a cluster that has none, unless a restore is in progress and will supply
/// the users. The reply is the number of users created.
pub fn create_bootstrap_users(
    image: &MetadataImage,
    users: Vec<UserLine>,
) -> Result<Decision<usize>, CoordError> {
    if users.is_empty() || !image.security().credentials.is_empty() || image.restoring().is_some() {
        return Ok(Decision::unchanged(0));
    }
    let changes = users.into_iter().map(|UserLine { user, mechanism, credential }| AlterCredential {
        user,
        mechanism: mechanism.wire(),
        credential: Some(credential),
    });
    let Decision { records, reply } = alter_credentials(image, changes.collect())?;
    let users_created = reply.into_values().collect::<Result<Vec<()>, _>>()?.len();
    Ok(Decision { records, reply: users_created })
}

/// Whether this node is still the active controller of the term.
fn is_active_in_term<H: ControllerHost>(shard: &Rc<H>, term: u64) -> bool {
    !shard.is_closing()
        && shard.metadata().controller.get().and_then(|controller| controller.term()) == Some(term)
}

async fn watch_sessions<H: ControllerHost>(shard: Rc<H>, term: u64) {
    let session_ms = millis(shard.controller_config().session_timeout);
    let mut elections = ElectionScheduler::default();
    let down_members = || shard.metadata().quorum().map(|quorum| quorum.down_members()).unwrap_or_default();
    let mut checked_ms = None;
    while is_active_in_term(&shard, term) {
        let sleep_start_ms = shard.now_ms();
        shard.sleep(session_check_delay(&down_members(), checked_ms, sleep_start_ms)).await;
        checked_ms = Some(shard.now_ms());
        let Some(controller) = shard.metadata().controller.get() else { return };
        let (exited, expired) = controller
            .inspect(|image, sessions| {
                let now_ms = shard.now_ms();
                if now_ms - sleep_start_ms > session_ms / STALL_DIVISOR {
                    sessions.reset(now_ms);
                }
                sessions.expire_full_disks(session_ms, now_ms);
                let exited = sessions.exited(image, &down_members(), now_ms);
                let mut expired = sessions.expired(image, session_ms, now_ms);
                expired.retain(|broker| !exited.contains(broker));
                (exited, expired)
            })
            .unwrap_or_default();
        for (broker, broker_epoch) in exited {
            fence(controller, broker, broker_epoch, "connection refused at its address").await;
        }
        for (broker, broker_epoch) in expired {
            fence(controller, broker, broker_epoch, "no heartbeat within broker_session_timeout_ms").await;
        }
        elections.run_if_due(&*shard, controller);
    }
}

/// The time until the next check, which is early if a member's grace period ends after the last check, at
/// `checked_ms`. A new controller thus fences its predecessor without delay.
fn session_check_delay(
    down_members: &[(BrokerId, MonotonicMs)],
    checked_ms: Option<MonotonicMs>,
    now_ms: MonotonicMs,
) -> Duration {
    down_members
        .iter()
        .map(|(_, since_ms)| *since_ms + DOWN_GRACE_MS)
        .filter(|due_ms| checked_ms.is_none_or(|checked_ms| *due_ms > checked_ms))
        .map(|due_ms| Duration::from_millis((due_ms - now_ms).max(0).unsigned_abs()))
        .fold(SESSION_CHECK_INTERVAL, Duration::min)
}

/// Schedules the unclean elections that become possible when a partition loses its last in-sync replica, or a
/// config changes.
#[derive(Default)]
struct ElectionScheduler {
    due_ms: MonotonicMs,
    /// The metadata log end offset and the default of `unclean.leader.election.enable` at the last check. The
    /// default is tracked separately, because it changes only when its record is applied, after the log has
    /// grown.
    checked: Option<(i64, bool)>,
}

impl ElectionScheduler {
    fn run_if_due<H: ControllerHost>(&mut self, shard: &H, controller: &Controller<H>) {
        let now_ms = shard.now_ms();
        if now_ms < self.due_ms {
            return;
        }
        let default = shard.with_topic_defaults(|defaults| replication_config(&BTreeMap::new(), defaults));
        let current = controller.inspect(|image, _| (image.next_offset(), default.allows_unclean_election));
        let is_changed = current != self.checked;
        *self = ElectionScheduler { due_ms: now_ms + ELECTION_INTERVAL_MS, checked: current };
        if is_changed {
            // If this is not committed, the next active controller repeats the elections.
            drop(controller.commit_with_view(|view| Ok(elect_missing_leaders(view))));
        }
    }
}

async fn fence<H: ControllerHost>(
    controller: &Controller<H>,
    broker: BrokerId,
    broker_epoch: i64,
    reason: &'static str,
) {
    broker_log::warn!(broker = broker.0, reason, "fencing broker");
    let fenced = controller.commit_with_view(move |view| fence_broker(view, broker, broker_epoch));
    if let Err(error) = fenced.await {
        broker_log::warn!(broker = broker.0, %error, "cannot fence broker");
    }
}

async fn rebalance_leaders<H: ControllerHost>(shard: Rc<H>, term: u64, interval: Duration) {
    let moves_max = shard.controller_config().leader_moves_max;
    loop {
        shard.sleep(interval).await;
        if !is_active_in_term(&shard, term) {
            return;
        }
        let Some(controller) = shard.metadata().controller.get() else { return };
        let full_disks = controller.inspect(|_, sessions| sessions.full_disks().clone()).unwrap_or_default();
        let balanced = controller.commit_with_view(|view| Ok(balance_leaders(view, &full_disks, moves_max)));
        match balanced.await {
            Ok((0, _)) => {}
            Ok((moved, _)) => broker_log::info!(moved, "moved partition leadership to preferred replicas"),
            Err(error) => broker_log::info!(%error, "cannot rebalance partition leaders"),
        }
    }
}

/// Adds replicas to internal topics as brokers join, and warns once per term about each one that is
/// configured with replication factor 1 in a cluster of several brokers.
async fn add_internal_topic_replicas<H: ControllerHost>(shard: Rc<H>, term: u64) {
    let targets = &shard.controller_config().internal_topics;
    let mut unreplicated: Vec<_> = targets.iter().filter(|topic| topic.replication_factor == 1).collect();
    loop {
        shard.sleep(REPLICATION_FACTOR_CHECK_INTERVAL).await;
        let Some(controller) = shard.metadata().controller.get().filter(|_| is_active_in_term(&shard, term))
        else {
            return;
        };
        let full_disks =
            controller.inspect(|_, sessions| sessions.full_disks().brokers()).unwrap_or_default();
        match controller.commit_with_view(|view| Ok(grow_internal_topics(view, targets, &full_disks))).await {
            Ok((topics, _)) if topics.is_empty() => {}
            Ok((topics, _)) => {
                broker_log::info!(?topics, "adding a replica to each partition of internal topics")
            }
            Err(error) => broker_log::info!(%error, "cannot add replicas to internal topics"),
        }
        let image = shard.image();
        let is_at_risk = |name: &str| {
            let has_single_replica =
                |topic: &TopicImage| topic.partitions.iter().any(|state| state.replicas.len() == 1);
            image.brokers().len() > 1 && image.topic(name).is_some_and(|topic| has_single_replica(topic))
        };
        for topic in unreplicated.extract_if(.., |topic| is_at_risk(topic.name)) {
            broker_log::warn!(
                topic = topic.name,
                "an internal topic is configured with replication factor 1, so the failure of one broker makes it unavailable"
            );
        }
    }
}

/// Periodically removes expired delegation tokens. The first pass is immediate, for tokens that expired under
/// another controller.
async fn expire_tokens<H: ControllerHost>(shard: Rc<H>, term: u64, interval: Duration) {
    while is_active_in_term(&shard, term) {
        let Some(controller) = shard.metadata().controller.get() else { return };
        let expired = controller.commit(|image, _| Ok(remove_expired_tokens(image, shard.wall_clock_ms().0)));
        match expired.await {
            Ok((0, _)) => {}
            Ok((removed, _)) => broker_log::info!(removed, "removed expired delegation tokens"),
            Err(error) => broker_log::info!(%error, "cannot remove expired delegation tokens"),
        }
        shard.sleep(interval).await;
    }
}
