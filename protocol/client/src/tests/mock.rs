//! An in-memory cluster with virtual time. It serves ApiVersions, Metadata, DescribeCluster and
//! FindCoordinator from its state; tests script the rest.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use protocol::messages::api_versions::ApiVersion;
use protocol::messages::find_coordinator::Coordinator;
use protocol::messages::metadata::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use protocol::messages::*;
use protocol::wire::{Few, Message};
use protocol::{ApiKey, ErrorCode, frame};
use uuid::Uuid;

use crate::{Client, ClientError, Config, Route, Stream, Target, Transport};

pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
const PORT: i32 = 9092;
/// Every API key below this is advertised.
const API_KEYS: i16 = 100;

/// A request that a broker has received.
#[derive(Clone)]
pub(crate) struct Call {
    pub broker: i32,
    pub key: ApiKey,
    pub version: i16,
    correlation_id: i32,
    frame: Bytes,
}

impl Call {
    pub(crate) fn request<'a, M: Message<'a>>(&'a self) -> M {
        let (_, mut body) = frame::decode_request_header(&self.frame).expect("a valid header");
        M::decode(&mut body, self.version).expect("a valid request")
    }

    pub(crate) fn reply<'a>(&self, response: &impl Message<'a>) -> Reply {
        self.reply_in(response, self.version)
    }

    pub(crate) fn reply_in<'a>(&self, response: &impl Message<'a>, version: i16) -> Reply {
        let segments = frame::encode_response(self.correlation_id, response, version).expect("encodable");
        Reply::Frame(without_length(&segments))
    }
}

fn without_length(segments: &[Bytes]) -> Bytes {
    Bytes::from(segments.concat()).slice(4..)
}

pub(crate) enum Reply {
    Frame(Bytes),
    /// The request times out.
    NoResponse,
    Disconnect,
}

type Handler = Rc<dyn Fn(&Call) -> Reply>;

#[derive(Default)]
pub(crate) struct State {
    pub now: Cell<Duration>,
    pub down: RefCell<BTreeSet<i32>>,
    /// The leader of each partition, by topic.
    pub leaders: RefCell<BTreeMap<&'static str, Vec<i32>>>,
    /// The id of every topic.
    pub topic_id: Cell<Uuid>,
    /// The coordinator of all keys; -1 for none.
    pub coordinator: Cell<i32>,
    /// Replaces the advertised versions of an API; `None` removes it.
    pub versions: RefCell<BTreeMap<i16, Option<RangeInclusive<i16>>>>,
    /// Whether the transport does the routing, as the console's does.
    pub routes_by_id: Cell<bool>,
    pub connections: Cell<usize>,
    calls: RefCell<Vec<Call>>,
    handlers: RefCell<BTreeMap<i16, Handler>>,
}

/// Brokers 1 to 3, at the addresses `b1:9092` to `b3:9092`.
#[derive(Clone, Default)]
pub(crate) struct Cluster(Rc<State>);

impl std::ops::Deref for Cluster {
    type Target = State;

    fn deref(&self) -> &State {
        &self.0
    }
}

impl Cluster {
    /// Broker 1 is the coordinator, and topic `t` has a partition with each of `leaders`.
    pub(crate) fn new(leaders: &[i32]) -> Cluster {
        let cluster = Cluster::default();
        cluster.coordinator.set(1);
        cluster.leaders.borrow_mut().insert("t", leaders.to_vec());
        cluster
    }

    pub(crate) fn client(&self) -> Client<Cluster> {
        self.client_with(|_| {})
    }

    pub(crate) fn client_with(&self, configure: impl FnOnce(&mut Config)) -> Client<Cluster> {
        let mut config = Config::new("test", vec!["b1:9092".to_owned(), String::new()], TIMEOUT);
        configure(&mut config);
        Client::new(self.clone(), config)
    }

    pub(crate) fn on(&self, key: ApiKey, handler: impl Fn(&Cluster, &Call) -> Reply + 'static) {
        let state = Rc::downgrade(&self.0);
        let handler = move |call: &Call| handler(&Cluster(state.upgrade().expect("in use")), call);
        self.handlers.borrow_mut().insert(key as i16, Rc::new(handler));
    }

    /// The requests of one API so far, including the one being handled.
    pub(crate) fn calls(&self, key: ApiKey) -> Vec<Call> {
        self.calls.borrow().iter().filter(|call| call.key == key).cloned().collect()
    }

    /// The broker that received each request in [`Cluster::calls`].
    pub(crate) fn receivers(&self, key: ApiKey) -> Vec<i32> {
        self.calls(key).iter().map(|call| call.broker).collect()
    }

    fn stream(&self, broker: i32) -> MockStream {
        MockStream { cluster: self.clone(), broker, reply: None }
    }

    fn advertised(&self) -> Vec<(i16, RangeInclusive<i16>)> {
        let versions = self.versions.borrow();
        (0..API_KEYS)
            .filter_map(|key| Some((key, versions.get(&key).cloned().unwrap_or(Some(0..=i16::MAX))?)))
            .collect()
    }

    pub(crate) fn api_versions(&self) -> ApiVersionsResponse<'static> {
        let api_keys = self.advertised().into_iter().map(|(api_key, versions)| ApiVersion {
            api_key,
            min_version: *versions.start(),
            max_version: *versions.end(),
            ..Default::default()
        });
        ApiVersionsResponse { api_keys: api_keys.collect(), ..Default::default() }
    }

    fn handle(&self, call: &Call) -> Reply {
        self.calls.borrow_mut().push(call.clone());
        let handler = self.handlers.borrow().get(&(call.key as i16)).cloned();
        match (handler, call.key) {
            (Some(handler), _) => handler(call),
            (None, ApiKey::ApiVersions) => call.reply(&self.api_versions()),
            (None, ApiKey::Metadata) => call.reply(&self.metadata(&call.request())),
            (None, ApiKey::FindCoordinator) => call.reply(&self.find_coordinator(call.version)),
            (None, ApiKey::DescribeCluster) => call.reply(&self.describe_cluster()),
            (None, key) => panic!("unexpected request {key:?}"),
        }
    }

    pub(crate) fn metadata(&self, request: &MetadataRequest<'_>) -> MetadataResponse<'static> {
        let brokers =
            (1..=3).filter(|id| !self.down.borrow().contains(id)).map(|node_id| MetadataResponseBroker {
                node_id,
                host: format!("b{node_id}").into(),
                port: PORT,
                ..Default::default()
            });
        let is_requested = |name: &str| {
            request
                .topics
                .as_ref()
                .is_none_or(|topics| topics.iter().any(|topic| topic.name.as_deref() == Some(name)))
        };
        let leaders = self.leaders.borrow();
        let topics = leaders.iter().filter(|(name, _)| is_requested(name)).map(|(name, leaders)| {
            let partitions =
                leaders.iter().zip(0..).map(|(&leader_id, partition_index)| MetadataResponsePartition {
                    partition_index,
                    leader_id,
                    replica_nodes: vec![3],
                    ..Default::default()
                });
            MetadataResponseTopic {
                name: Some((*name).into()),
                topic_id: self.topic_id.get(),
                partitions: partitions.collect(),
                ..Default::default()
            }
        });
        MetadataResponse { brokers: brokers.collect(), topics: topics.collect(), ..Default::default() }
    }

    fn describe_cluster(&self) -> DescribeClusterResponse<'static> {
        let brokers = (1..=3).map(|broker_id| describe_cluster::DescribeClusterBroker {
            broker_id,
            host: format!("b{broker_id}").into(),
            port: PORT,
            is_fenced: self.down.borrow().contains(&broker_id),
            ..Default::default()
        });
        DescribeClusterResponse { brokers: brokers.collect(), ..Default::default() }
    }

    fn find_coordinator(&self, version: i16) -> FindCoordinatorResponse<'static> {
        let node_id = self.coordinator.get();
        let error_code = if node_id < 0 { ErrorCode::COORDINATOR_NOT_AVAILABLE.0 } else { 0 };
        let host = format!("b{node_id}").into();
        if version < 4 {
            return FindCoordinatorResponse { node_id, host, port: PORT, error_code, ..Default::default() };
        }
        let coordinators = vec![Coordinator { node_id, host, port: PORT, error_code, ..Default::default() }];
        FindCoordinatorResponse { coordinators, ..Default::default() }
    }
}

impl Transport for Cluster {
    type Stream = MockStream;

    async fn connect(&self, address: &str, _timeout: Duration) -> Result<MockStream, ClientError> {
        let broker = address[1..2].parse().expect("a mock address");
        if self.down.borrow().contains(&broker) {
            return Err(ClientError::Connect {
                address: address.to_owned(),
                source: io::ErrorKind::ConnectionRefused.into(),
            });
        }
        self.connections.set(self.connections.get() + 1);
        Ok(self.stream(broker))
    }

    async fn route(&self, target: Target) -> Result<Option<Route<MockStream>>, ClientError> {
        let broker = match target {
            Target::AnyBroker => 2,
            Target::Controller => 9,
            Target::Broker(id) => id,
        };
        Ok(self.routes_by_id.get().then(|| Route {
            stream: self.stream(broker),
            peer: format!("node {broker}"),
            versions: self.advertised().into_iter().collect(),
        }))
    }

    fn now(&self) -> Duration {
        self.now.get()
    }

    async fn sleep(&self, duration: Duration) {
        self.now.set(self.now.get() + duration);
    }
}

pub(crate) struct MockStream {
    cluster: Cluster,
    broker: i32,
    reply: Option<Reply>,
}

impl Stream for MockStream {
    async fn send(&mut self, frame: Few<Bytes>) -> Result<(), ClientError> {
        let frame = without_length(&frame);
        let (header, _) = frame::decode_request_header(&frame).expect("a valid header");
        let call = Call {
            broker: self.broker,
            key: ApiKey::try_from(header.request_api_key).expect("a known API"),
            version: header.request_api_version,
            correlation_id: header.correlation_id,
            frame: frame.clone(),
        };
        let is_down = self.cluster.down.borrow().contains(&self.broker);
        self.reply = Some(if is_down { Reply::Disconnect } else { self.cluster.handle(&call) });
        Ok(())
    }

    async fn receive(&mut self, timeout: Duration) -> Result<Bytes, ClientError> {
        // Yields once, so that concurrent operations interleave and a test can cancel one.
        let mut has_yielded = false;
        std::future::poll_fn(|context| {
            context.waker().wake_by_ref();
            if std::mem::replace(&mut has_yielded, true) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        let kind = match self.reply.take().expect("a request was sent") {
            Reply::Frame(frame) => return Ok(frame),
            Reply::Disconnect => io::ErrorKind::ConnectionReset,
            Reply::NoResponse => {
                self.cluster.sleep(timeout).await;
                io::ErrorKind::TimedOut
            }
        };
        Err(ClientError::Connection { address: format!("b{}:{PORT}", self.broker), source: kind.into() })
    }
}

pub(crate) fn run<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
    }
}
