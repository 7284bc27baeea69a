//! Blocking wrappers around the asynchronous client. They add no logic.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use client_security::Connector;
use coord::security::acl::AclBinding;
use kafka_client::*;
use protocol::messages::fetch::PartitionData;
use protocol::sasl::scram::Mechanism;
use protocol::wire::{Message, Request};
use uuid::Uuid;

use super::transport::{BlockingStream, BlockingTransport};

const CLIENT_ID: &str = "brokerctl";

/// The transport blocks, so a future is pending only when a combinator yields, and can be polled again
/// immediately.
fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
    }
}

/// A connection to one broker.
pub struct Connection(PooledConnection<BlockingStream>);

impl Connection {
    /// Connects to `host:port`, negotiates versions and authenticates.
    pub fn open(connector: &Connector, address: &str, timeout: Duration) -> Result<Connection, ClientError> {
        let client = Client::new(Vec::new(), timeout).with_connector(connector.clone());
        block_on(client.0.connect(address)).map(Connection)
    }

    /// The highest version of `M` that both sides support.
    pub fn version<'m, M: Message<'m>>(&self) -> Option<i16> {
        self.0.version::<M>()
    }

    /// Sends a request and waits for its response.
    pub fn call<'m, 's, M: Request<'m>>(&'s mut self, request: &M) -> Result<M::Response<'s>, ClientError> {
        block_on(self.0.call(request))
    }
}

pub(crate) type BlockingShareConsumer = ShareConsumer<BlockingStream>;

/// A blocking [`kafka_client::Client`].
pub struct Client(kafka_client::Client<BlockingTransport>);

impl Client {
    /// A plaintext client. `timeout` limits each request, and the retries of each operation.
    pub fn new(bootstrap: Vec<String>, timeout: Duration) -> Client {
        let config = Config { suggest_names: true, ..Config::new(CLIENT_ID, bootstrap, timeout) };
        Client(kafka_client::Client::new(BlockingTransport::new(Connector::default()), config))
    }

    /// The same client with the TLS and SASL settings of `connector`.
    #[must_use]
    pub fn with_connector(self, connector: Connector) -> Client {
        let config =
            Config { credentials: connector.security.credentials.clone(), ..self.0.config().clone() };
        Client(kafka_client::Client::new(BlockingTransport::new(connector), config))
    }

    /// The same client with another `client.id`, which is leaked.
    #[must_use]
    pub(crate) fn with_client_id(self, id: &str) -> Client {
        let config = Config { client_id: id.to_owned().leak(), ..self.0.config().clone() };
        Client(kafka_client::Client::new(self.0.transport().clone(), config))
    }

    /// The request timeout.
    pub fn timeout(&self) -> Duration {
        self.0.config().request_timeout
    }

    /// See [`kafka_client::Client::any`].
    pub fn any(&mut self) -> Result<Connection, ClientError> {
        block_on(self.0.any()).map(Connection)
    }

    /// See [`kafka_client::Client::close_idle`].
    pub(crate) fn close_idle(&mut self) {
        self.0.close_idle();
    }

    /// See [`kafka_client::Client::reset`].
    pub fn reset(&mut self) {
        self.0.reset();
    }

    /// See [`kafka_client::Client::on_leaders`].
    pub(crate) fn on_leaders<R>(
        &mut self,
        leaders: PartitionsByBroker,
        query: impl AsyncFn(&kafka_client::Client<BlockingTransport>, &PartitionsByBroker) -> ClientResult<R>,
    ) -> ClientResult<R> {
        block_on(self.0.on_leaders(leaders, async |leaders| query(&self.0, leaders).await))
    }

    /// See [`Consumer::poll`].
    pub fn poll<E>(
        &mut self,
        consumer: &mut Consumer,
        handle: impl FnMut(ConsumerEvent<'_>) -> Result<(), E>,
    ) -> Result<(), ConsumeError<E>> {
        block_on(consumer.poll(&self.0, handle))
    }

    /// Repeats an idempotent operation after retriable errors. See [`kafka_client::Client::retry`].
    pub(crate) fn retry<R>(
        &mut self,
        operation: impl AsyncFn(&kafka_client::Client<BlockingTransport>) -> ClientResult<R>,
    ) -> ClientResult<R> {
        block_on(self.0.retry(async || operation(&self.0).await, ClientError::is_retriable))
    }

    /// See [`ShareConsumer::poll`].
    pub(crate) fn poll_share<E>(
        &mut self,
        consumer: &mut BlockingShareConsumer,
        options: ShareFetchOptions,
        handle: impl FnMut(ShareRecord<'_>) -> Result<Acknowledgement, E>,
    ) -> Result<(), ConsumeError<E>> {
        block_on(consumer.poll(&self.0, options, handle))
    }

    /// See [`ShareConsumer::acknowledge`].
    pub(crate) fn acknowledge(&mut self, consumer: &mut BlockingShareConsumer) -> ClientResult<()> {
        block_on(consumer.acknowledge())
    }

    /// See [`ShareConsumer::acknowledge_gaps`].
    pub(crate) fn acknowledge_gaps(&mut self, consumer: &mut BlockingShareConsumer) -> ClientResult<()> {
        block_on(consumer.acknowledge_gaps())
    }

    /// See [`ShareConsumer::close`].
    pub(crate) fn close_share_consumer(&mut self, consumer: BlockingShareConsumer) -> ClientResult<()> {
        block_on(consumer.close(&self.0))
    }

    /// See [`Member::is_due`].
    pub fn is_heartbeat_due(&self, member: &Member) -> bool {
        member.is_due(&self.0)
    }

    /// See [`Consumer::refresh_metadata`].
    pub fn refresh_consumer(&mut self, consumer: &mut Consumer) -> Result<Vec<String>, ClientError> {
        block_on(consumer.refresh_metadata(&self.0))
    }

    /// See [`Member::heartbeat`].
    pub fn heartbeat(&mut self, member: &mut Member) -> Result<Heartbeat, ClientError> {
        block_on(member.heartbeat(&self.0))
    }

    /// See [`Member::leave`].
    pub fn leave(&mut self, member: &mut Member) -> Result<(), ClientError> {
        block_on(member.leave(&self.0))
    }
}

/// Defines a blocking method for each asynchronous method with the same signature.
macro_rules! blocking {
    ($(fn $name:ident$(<$lifetime:lifetime>)?($($argument:ident: $type:ty),*) -> $output:ty;)*) => {
        impl Client {
            $(
                #[doc = concat!("See [`kafka_client::Client::", stringify!($name), "`].")]
                pub fn $name$(<$lifetime>)?(&mut self, $($argument: $type),*) -> $output {
                    block_on(self.0.$name($($argument),*))
                }
            )*
        }
    };
}

type Offsets = BTreeMap<TopicPartition, i64>;
type ClientResult<T> = Result<T, ClientError>;

blocking! {
    fn brokers() -> ClientResult<BTreeMap<i32, String>>;
    fn live_brokers() -> ClientResult<BTreeMap<i32, String>>;
    fn topics() -> ClientResult<Vec<Topic>>;
    fn topic(name: &str, auto_create: bool) -> ClientResult<Topic>;
    fn auto_created_topic(name: &str, auto_create: bool) -> ClientResult<Topic>;
    fn topics_named(names: &[&str]) -> ClientResult<BTreeMap<String, Topic>>;
    fn no_such_topic(name: &str) -> ClientError;
    fn leader(topic: &Topic, partition: i32) -> ClientResult<i32>;
    fn require_leaders<'a>(
        topics: impl IntoIterator<Item = &'a Topic>, partitions: &[TopicPartition]
    ) -> ClientResult<()>;
    fn unavailable_coordinators(offsets_topic: &Topic) -> ClientResult<Vec<UnavailableCoordinator>>;

    fn offsets<'a>(
        topics: impl IntoIterator<Item = &'a Topic>, partitions: &[TopicPartition], spec: OffsetSpec
    ) -> ClientResult<Offsets>;
    fn follower_lags(
        topics: &[Topic], partitions: &BTreeSet<TopicPartition>, down: &BTreeSet<i32>
    ) -> ClientResult<FollowerLags>;
    fn produce(topic: &mut Topic, batch: &ProduceBatch, retry_timeout: Duration) -> ClientResult<Option<i64>>;
    fn init_producer_id() -> ClientResult<(i64, i16)>;
    fn try_init_producer_id(timeout: Duration) -> ClientResult<(i64, i16)>;
    fn resolve_position<'a>(
        topics: impl IntoIterator<Item = &'a Topic>, partitions: &[TopicPartition], position: LogPosition,
        ends: &Offsets
    ) -> ClientResult<Offsets>;
    fn refresh_leaders(cache: &mut LeaderCache, names: &[&str]) -> ClientResult<()>;
    fn fetch_next(
        leaders: &mut LeaderCache, round: &mut FetchRound, visit: impl FnMut(&TopicPartition, &PartitionData<'_>)
    ) -> ClientResult<()>;
    fn fetch_partition(
        leaders: &mut LeaderCache, partition: &TopicPartition, offset: i64, limits: FetchLimits, isolation_level: i8
    ) -> ClientResult<Option<FetchedPartition>>;
    fn copy_batches(
        leaders: &mut LeaderCache, copies: Vec<CopyBatches>, visit: impl FnMut(&TopicPartition, Option<CopyResult>)
    ) -> ClientResult<()>;
    fn broker_without_copy_support() -> ClientResult<Option<(i32, String)>>;
    fn partition_sizes(replicas: &PartitionsByBroker) -> Partial<BTreeMap<TopicPartition, u64>>;
    fn delete_records(topic: &Topic, before: &Offsets) -> ClientResult<Offsets>;
    fn log_dirs(broker: i32, topic: Option<&Topic>) -> ClientResult<Vec<LogDir>>;

    fn list_groups(states: &[String], kinds: &[String]) -> ClientResult<Vec<GroupListing>>;
    fn describe_group(group: &str) -> ClientResult<GroupDescription>;
    fn find_group(group: &str) -> ClientResult<Option<GroupDescription>>;
    fn delete_group(group: &str) -> ClientResult<()>;
    fn committed(group: &str) -> ClientResult<CommittedOffsets>;
    fn commit(group: &str, member: Option<(&str, i32)>, offsets: &Offsets) -> ClientResult<()>;
    fn commit_with_metadata(group: &str, member: Option<(&str, i32)>, offsets: &CommittedOffsets) -> ClientResult<()>;
    fn delete_offsets(group: &str, partitions: &[TopicPartition]) -> ClientResult<()>;
    fn reset_offsets(group: &str, offsets: &Offsets) -> ClientResult<()>;
    fn share_offsets(group: &str) -> ClientResult<ShareOffsets>;
    fn alter_share_offsets(group: &str, offsets: &Offsets) -> ClientResult<()>;
    fn delete_share_offsets(group: &str, topics: &[&str]) -> ClientResult<()>;
    fn share_configs(group: &str) -> ClientResult<ShareConfigs>;

    fn list_transactions(states: &[String], producer_ids: &[i64]) -> ClientResult<Vec<TransactionListing>>;
    fn describe_transaction(id: &str) -> ClientResult<TransactionDescription>;
    fn plan_abort(
        leader: i32, partition: &TopicPartition, start_offset: i64, force: bool
    ) -> Result<AbortPlan, AbortError>;
    fn abort_transaction(plan: &AbortPlan) -> Result<(), AbortError>;

    fn create_topic(topic: &NewTopic, validate_only: bool) -> ClientResult<CreatedTopic>;
    fn delete_topics(names: &[&str]) -> ClientResult<Vec<(String, ClientResult<()>)>>;
    fn create_partitions(topic: &str, count: i32, validate_only: bool) -> ClientResult<()>;
    fn describe_configs(resource: &ConfigResource, documentation: bool) -> ClientResult<Vec<ConfigEntry>>;
    fn alter_configs(resource: &ConfigResource, changes: &[ConfigChange], validate_only: bool) -> ClientResult<()>;
    fn config_in_topics(topics: &[&str], name: &str) -> ClientResult<TopicConfigValues>;
    fn unset_in_topics(topics: &[&str], name: &str) -> ClientResult<()>;

    fn describe_cluster() -> ClientResult<ClusterDescription>;
    fn connections(brokers: &[(i32, bool)], query: ConnectionQuery<'_>) -> ClientResult<ConnectionList>;
    fn isrs_with_eligible_leaders(topics: &[&str]) -> ClientResult<BTreeMap<TopicPartition, Vec<i32>>>;
    fn features() -> ClientResult<Vec<Feature>>;
    fn is_cordoned(broker: i32) -> ClientResult<bool>;
    fn upgrade_features(levels: &[(&str, i16)], validate_only: bool) -> ClientResult<()>;
    fn produce_rejection_reason(broker: i32) -> ClientResult<Option<String>>;
    fn stray_partitions(broker: i32) -> ClientResult<Option<usize>>;
    fn tiered_replicas(broker: i32) -> ClientResult<Option<usize>>;
    fn blocked_queue(broker: i32, group: Option<&str>) -> ClientResult<Option<String>>;
    fn tiering_failure(broker: i32) -> ClientResult<Option<String>>;
    fn restore_points() -> ClientResult<Vec<RestorePoint>>;
    fn restore_cluster(request: &protocol::messages::RestoreClusterRequest<'_>) -> ClientResult<RestorePlan>;
    fn restore_progress() -> ClientResult<Option<RestoreProgress>>;
    fn verify_restore_point(
        request: protocol::messages::VerifyRestorePointRequest<'_>, on_progress: impl FnMut(u64)
    ) -> ClientResult<VerifiedPoint>;
    fn restore_topic(request: protocol::messages::RestoreTopicRequest<'_>) -> ClientResult<RestoredTopic>;
    fn reclaim_backup(force: bool, validate_only: bool) -> ClientResult<ReclaimPlan>;
    fn alter_mirror(request: &protocol::messages::AlterMirrorRequest<'_>) -> ClientResult<AlteredMirror>;
    fn quarantined_objects() -> ClientResult<Vec<QuarantinedObject>>;
    fn rebuild_log(
        leader: i32, partition: &TopicPartition, generations: &[u64], validate_only: bool
    ) -> ClientResult<Vec<RebuiltRange>>;
    fn clone_topic(source: &str, name: &str) -> ClientResult<Uuid>;
    fn tiered_logs(brokers: &BTreeSet<i32>) -> BTreeMap<TopicPartition, TieredLog>;
    fn damaged_replicas(broker: i32) -> ClientResult<Vec<DamagedReplica>>;
    fn verify_log(broker: i32, partition: &TopicPartition) -> ClientResult<bool>;
    fn accept_log_loss(leader: &DamagedReplica, range: DamagedRange, force: bool, validate_only: bool) -> ClientResult<()>;
    fn unregister_broker(id: i32) -> ClientResult<()>;
    fn unregister_controller(id: i32) -> ClientResult<()>;
    fn quorum() -> ClientResult<Option<Quorum>>;
    fn add_voter(id: i32, directory: Uuid, address: &str) -> ClientResult<()>;
    fn remove_voter(id: i32, directory: Uuid) -> ClientResult<()>;
    fn reassignments() -> ClientResult<Vec<Reassignment>>;
    fn reassignments_if_supported() -> ClientResult<Vec<Reassignment>>;
    fn start_reassignments(targets: &ReplicaAssignments) -> ClientResult<()>;
    fn cancel_reassignments(partitions: &[TopicPartition]) -> ClientResult<()>;
    fn finished_reassignments(started: &ReplicaAssignments) -> ClientResult<ReplicaAssignments>;
    fn set_throttle(targets: &ReplicaAssignments, bytes_per_second: u64) -> ClientResult<Throttle>;
    fn clear_throttle(throttle: &Throttle) -> ClientResult<()>;
    fn clear_throttle_if_idle(throttle: &Throttle) -> ClientResult<()>;
    fn throttled_rates() -> ClientResult<BTreeMap<i32, ThrottledRates>>;
    fn current_throttle() -> ClientResult<Throttle>;
    fn elect(partitions: Option<&[TopicPartition]>, unclean: bool) -> ClientResult<Vec<Election>>;

    fn acls(filter: &AclFilter) -> ClientResult<Vec<AclBinding>>;
    fn add_acls(entries: &[AclBinding]) -> ClientResult<()>;
    fn remove_acls(entries: &[AclBinding]) -> ClientResult<usize>;
    fn scram_users() -> ClientResult<Vec<ScramUser>>;
    fn set_password(
        user: &str, password: &str, mechanisms: &[Mechanism], iterations: u32, seed: &[u8]
    ) -> ClientResult<()>;
    fn delete_user(user: &str) -> ClientResult<bool>;
    fn quotas() -> ClientResult<Vec<QuotaEntry>>;
    fn alter_quotas(entity: &[(String, Option<String>)], changes: &[(String, Option<f64>)]) -> ClientResult<()>;
}
