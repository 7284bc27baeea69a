//! DescribeConnections (key 20050): the connections of this broker's Kafka, HTTP and ZooKeeper clients.
//!
//! The shards are scanned one after the other, in small steps, and only the connections within the limit are
//! described. The result is not a snapshot: a connection that migrates to another shard during the scan may
//! be missed or listed twice.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use broker_runtime::yield_now;
use coord::security::{Operation, Principal, ResourceType};
use protocol::ErrorCode;
use protocol::client::connections::{CONNECTIONS_MAX, ConnectionOrder};
use protocol::messages::describe_connections::{
    DescribeConnectionsRequest, DescribeConnectionsResponse, DescribedConnection,
};
use uuid::Uuid;

use crate::api::call::{Call, HandlerResult};
use crate::net::activity::{Activity, CLIENT_ID_BYTES_MAX, TopicUse};
use crate::net::{Connection, service_connections};
use crate::shard::Shard;

/// The number of topic names per connection in a response.
const TOPIC_NAMES_MAX: usize = 32;
/// A longer principal is truncated.
const PRINCIPAL_BYTES_MAX: usize = 512;
/// The number of connections that a shard examines before it yields.
const CONNECTIONS_PER_YIELD: usize = 128;
/// The number of topics that a shard authorizes before it yields.
const TOPICS_PER_YIELD: usize = 512;

/// A request, in a form that can be sent to other shards.
struct Query {
    user: Option<String>,
    client_id: Option<Vec<u8>>,
    topic: Option<Uuid>,
    /// In lower case.
    search: Option<String>,
    order: ConnectionOrder,
    limit: usize,
}

/// What the connections of all protocols have in common.
struct Client<'a> {
    peer: SocketAddr,
    principal: Option<&'a Principal>,
    activity: &'a Activity,
}

/// A connection whose topics are not authorized and named yet.
struct Row {
    connection: DescribedConnection<'static>,
    topics: Vec<(Uuid, TopicUse)>,
}

pub(crate) async fn handle(call: Call) -> HandlerResult {
    let request: DescribeConnectionsRequest<'_> = call.decode()?;
    let query = match parse(&call, &request) {
        Ok(Some(query)) => Arc::new(query),
        Ok(None) => return call.respond(&DescribeConnectionsResponse::default()),
        Err((code, message)) => {
            let (error_code, error_message) = (code.code(), message.map(Cow::Owned));
            let response = DescribeConnectionsResponse { error_code, error_message, ..Default::default() };
            return call.respond(&response);
        }
    };
    let (mut total, mut rows) = scan_services(&query).await;
    for target in call.shard.mesh.shards() {
        let shared = Arc::clone(&query);
        let scanned = call.shard.mesh.call(target, move |shard: &Rc<Shard>| scan(Rc::clone(shard), shared));
        let (matches, found) = scanned.await;
        total += matches;
        rows.extend(found);
        query.apply_limit(&mut rows);
    }
    let (mut connections, mut since_yield) = (Vec::with_capacity(rows.len()), 0);
    for row in rows {
        since_yield += row.topics.len();
        connections.push(with_topic_names(&call, row, query.topic));
        if since_yield >= TOPICS_PER_YIELD {
            since_yield = 0;
            yield_now().await;
        }
    }
    call.respond(&DescribeConnectionsResponse { total, connections, ..Default::default() })
}

/// Authorizes and validates a request. `None` if its topic does not exist, so that nothing can match.
fn parse(
    call: &Call,
    request: &DescribeConnectionsRequest<'_>,
) -> Result<Option<Query>, (ErrorCode, Option<String>)> {
    call.authorize_cluster(Operation::Describe).map_err(|code| (code, None))?;
    let invalid = |message| (ErrorCode::INVALID_REQUEST, Some(message));
    let order = ConnectionOrder::from_wire(request.sort_by)
        .ok_or_else(|| invalid(format!("sort_by {} is unknown", request.sort_by)))?;
    let limit = usize::try_from(request.limit)
        .map_err(|_| invalid(format!("limit {} is negative", request.limit)))?;
    let mut topic = None;
    if let Some(name) = &request.topic {
        call.authorize(Operation::Describe, ResourceType::Topic, name).map_err(|code| (code, None))?;
        let Some(id) = call.shard.image().topic(name).map(|topic| topic.id) else { return Ok(None) };
        topic = Some(id);
    }
    let client_id = request.client_id.as_deref().map(|id| id.bytes().take(CLIENT_ID_BYTES_MAX).collect());
    Ok(Some(Query {
        user: request
            .user
            .as_deref()
            .map(|user| format!("User:{}", user.strip_prefix("User:").unwrap_or(user))),
        client_id,
        topic,
        search: request.search.as_deref().map(str::to_lowercase),
        order,
        limit: limit.min(CONNECTIONS_MAX),
    }))
}

/// Counts this shard's matching connections, and describes those within the limit.
async fn scan(shard: Rc<Shard>, query: Arc<Query>) -> (i64, Vec<Row>) {
    let Some(net) = shard.net.get() else { return (0, Vec::new()) };
    let (now, mut matches, mut largest) = (Instant::now(), 0, BinaryHeap::new());
    for ids in net.connection_ids().chunks(CONNECTIONS_PER_YIELD) {
        let open = ids.iter().filter_map(|id| net.connection(*id));
        for connection in open.filter(|connection| query.matches_kafka(connection, now)) {
            matches += 1;
            largest.push(Reverse((sort_key(query.order, &connection.activity(), now), connection.id)));
            if largest.len() > query.limit {
                largest.pop();
            }
        }
        yield_now().await;
    }
    let mut rows = Vec::with_capacity(largest.len());
    for selected in largest.into_vec().chunks(CONNECTIONS_PER_YIELD) {
        let open = selected.iter().filter_map(|Reverse((_, id))| net.connection(*id));
        rows.extend(open.map(|connection| describe(&shard, &connection, query.order, now)));
        yield_now().await;
    }
    (matches, rows)
}

/// Like [`scan`], for the node's HTTP and ZooKeeper connections.
async fn scan_services(query: &Query) -> (i64, Vec<Row>) {
    let (now, mut matches, mut rows) = (Instant::now(), 0, Vec::new());
    for sockets in service_connections::sockets().chunks(CONNECTIONS_PER_YIELD) {
        for (connection, activity) in
            sockets.iter().filter_map(|socket| service_connections::inspect(*socket, now))
        {
            let client =
                Client { peer: connection.peer, principal: connection.principal.get(), activity: &activity };
            if query.matches(&client, &String::new, now) {
                matches += 1;
                rows.push(client.describe(connection.service, query.order, now));
            }
        }
        query.apply_limit(&mut rows);
        yield_now().await;
    }
    (matches, rows)
}

impl Query {
    fn apply_limit(&self, rows: &mut Vec<Row>) {
        rows.sort_by_cached_key(|row| Reverse(row.connection.sort_key));
        rows.truncate(self.limit);
    }

    fn matches_kafka(&self, connection: &Connection, now: Instant) -> bool {
        let (activity, auth_state) = (connection.activity(), connection.auth_state.borrow());
        let principal = auth_state.session.as_ref().map(|session| &session.principal);
        let software =
            || connection.software.get().map(|it| format!("{} {}", it.name, it.version)).unwrap_or_default();
        self.matches(&Client { peer: connection.peer, principal, activity: &activity }, &software, now)
    }

    fn matches(&self, client: &Client<'_>, software: &dyn Fn() -> String, now: Instant) -> bool {
        let Client { principal, activity, .. } = client;
        let uses = |id| activity.has_untracked_topics(now) || activity.topics(now).any(|used| used.0 == id);
        let contains = |search: &String| {
            let texts: [&str; 4] = [
                &client.address(),
                principal.map_or("", |principal| truncated(principal.as_str())),
                &String::from_utf8_lossy(&activity.client_id),
                &software(),
            ];
            texts.iter().any(|text| text.to_lowercase().contains(search))
        };
        self.user.as_ref().is_none_or(|user| principal.is_some_and(|principal| principal.is(user)))
            && self.client_id.as_ref().is_none_or(|id| *id == activity.client_id)
            && self.topic.is_none_or(uses)
            && self.search.as_ref().is_none_or(contains)
    }
}

fn sort_key(order: ConnectionOrder, activity: &Activity, now: Instant) -> i64 {
    match order {
        ConnectionOrder::Bytes => (activity.received_bytes + activity.sent_bytes) as i64,
        ConnectionOrder::Received => activity.received_bytes as i64,
        ConnectionOrder::Sent => activity.sent_bytes as i64,
        ConnectionOrder::Throttled => i64::try_from(activity.throttled_ms).unwrap_or(i64::MAX),
        ConnectionOrder::Age => elapsed_ms(activity.accepted_at, now),
    }
}

fn describe(shard: &Shard, connection: &Connection, order: ConnectionOrder, now: Instant) -> Row {
    let (activity, auth_state) = (connection.activity(), connection.auth_state.borrow());
    let (session, software) = (auth_state.session.as_ref(), connection.software.get());
    let principal = session.map(|session| &session.principal);
    let client = Client { peer: connection.peer, principal, activity: &activity };
    let mut row = client.describe(&shard.broker.listener(connection.listener).name, order, now);
    row.connection.sasl_mechanism = session.and(auth_state.mechanism).map(Cow::Borrowed);
    row.connection.software_name = software.map(|software| software.name.clone().into());
    row.connection.software_version = software.map(|software| software.version.clone().into());
    row.connection.is_throttled = connection.is_paused();
    row
}

impl Client<'_> {
    fn address(&self) -> String {
        SocketAddr::new(self.peer.ip().to_canonical(), self.peer.port()).to_string()
    }

    fn describe(&self, listener: &str, order: ConnectionOrder, now: Instant) -> Row {
        let activity = self.activity;
        let cipher = activity.tls_cipher.map(|cipher| format!("{cipher:?}"));
        // rustls supports only these two versions, and they share no cipher suite.
        let tls_version =
            cipher.as_ref().map(|name| if name.starts_with("TLS13_") { "TLSv1.3" } else { "TLSv1.2" });
        let connection = DescribedConnection {
            sort_key: sort_key(order, activity, now),
            address: self.address().into(),
            listener: listener.to_owned().into(),
            principal: self.principal.map(|principal| truncated(principal.as_str()).to_owned().into()),
            client_id: String::from_utf8_lossy(&activity.client_id).into_owned().into(),
            tls_version: tls_version.map(Cow::Borrowed),
            // The standard names of TLS 1.3 suites have no version.
            tls_cipher: cipher.map(|name| name.replacen("TLS13_", "TLS_", 1).into()),
            age_ms: elapsed_ms(activity.accepted_at, now),
            idle_ms: elapsed_ms(activity.last_request_at, now),
            received_bytes: activity.received_bytes as i64,
            sent_bytes: activity.sent_bytes as i64,
            throttled_ms: sort_key(ConnectionOrder::Throttled, activity, now),
            has_more_topics: activity.has_untracked_topics(now),
            ..Default::default()
        };
        Row { connection, topics: activity.topics(now).collect() }
    }
}

/// Names the topics that exist and that the caller may describe. `requested` comes first, so that it is never
/// cut off.
fn with_topic_names(call: &Call, row: Row, requested: Option<Uuid>) -> DescribedConnection<'static> {
    let (Row { mut connection, topics }, image) = (row, call.shard.image());
    let mut visible: Vec<_> = topics
        .into_iter()
        .filter_map(|(id, usage)| Some((Some(id) != requested, &*image.topic_by_id(id)?.name, usage)))
        .filter(|(_, name, _)| call.is_authorized(Operation::Describe, ResourceType::Topic, name))
        .collect();
    visible.sort_unstable();
    connection.has_more_topics |= visible.len() > TOPIC_NAMES_MAX;
    for (_, name, usage) in visible.into_iter().take(TOPIC_NAMES_MAX) {
        match usage {
            TopicUse::Produce => connection.produced_topics.push(name.to_owned().into()),
            TopicUse::Consume => connection.consumed_topics.push(name.to_owned().into()),
        }
    }
    connection
}

fn truncated(principal: &str) -> &str {
    &principal[..principal.floor_char_boundary(PRINCIPAL_BYTES_MAX)]
}

fn elapsed_ms(since: Instant, now: Instant) -> i64 {
    now.saturating_duration_since(since).as_millis() as i64
}
