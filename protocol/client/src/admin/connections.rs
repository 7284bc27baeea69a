//! This broker's extension for listing client connections: DescribeConnections.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::time::Duration;

use protocol::client::connections::ConnectionOrder;
use protocol::messages::describe_connections::{DescribeConnectionsRequest, DescribedConnection};
use protocol::{ErrorCode, Message};
use serde_json::{Value, json};

use crate::fan_out::{BrokerResult, fan_out};
use crate::{Client, ClientError, Transport, check};

/// The timeout for each of several brokers, so that one that hangs does not hold up the list.
const BROKER_TIMEOUT: Duration = Duration::from_secs(3);

/// Selects connections. The filters are those of the request in `protocol/schema/connections.txt`.
#[derive(Debug, Clone, Copy, Default)]
pub struct ConnectionQuery<'a> {
    pub broker: Option<i32>,
    pub user: Option<&'a str>,
    pub client_id: Option<&'a str>,
    pub topic: Option<&'a str>,
    pub search: Option<&'a str>,
    pub order: ConnectionOrder,
    /// At most [`CONNECTIONS_MAX`](protocol::client::connections::CONNECTIONS_MAX).
    pub limit: usize,
}

/// The connections of a cluster.
#[derive(Debug, Default)]
pub struct ConnectionList {
    /// The first connections in the requested order, each with its broker.
    pub connections: Vec<(i32, DescribedConnection<'static>)>,
    /// The number of matching connections on the brokers that responded.
    pub total: usize,
    /// The brokers whose connections are missing, with the reason.
    pub missing_brokers: BTreeMap<i32, String>,
}

impl ConnectionList {
    /// The number of matching connections beyond the limit.
    pub fn omitted(&self) -> usize {
        self.total.saturating_sub(self.connections.len())
    }

    /// The JSON of `brokerctl` and the console, with the connections in the field `rows_field`.
    pub fn to_json(&self, rows_field: &str) -> Value {
        let connections = self.connections.iter().map(|(broker, row)| {
            json!({
                "broker": broker, "address": row.address, "listener": row.listener,
                "principal": row.principal, "sasl_mechanism": row.sasl_mechanism, "client_id": row.client_id,
                "software_name": row.software_name, "software_version": row.software_version,
                "tls_version": row.tls_version, "tls_cipher": row.tls_cipher,
                "age_ms": row.age_ms, "idle_ms": row.idle_ms,
                "received_bytes": row.received_bytes, "sent_bytes": row.sent_bytes,
                "throttled_ms": row.throttled_ms, "is_throttled": row.is_throttled,
                "produced_topics": row.produced_topics, "consumed_topics": row.consumed_topics,
                "has_more_topics": row.has_more_topics,
            })
        });
        let missing =
            self.missing_brokers.iter().map(|(id, reason)| json!({ "broker": id, "reason": reason }));
        json!({
            rows_field: Value::from_iter(connections), "total": self.total, "omitted": self.omitted(),
            "missing_brokers": Value::from_iter(missing),
        })
    }
}

impl<T: Transport> Client<T> {
    /// Lists the client connections of `brokers`, which are pairs of an id and whether it is fenced. Fails
    /// only if no broker returns its connections.
    pub async fn connections(
        &self,
        brokers: &[(i32, bool)],
        query: ConnectionQuery<'_>,
    ) -> Result<ConnectionList, ClientError> {
        let selected = brokers.iter().filter(|(id, _)| query.broker.is_none_or(|broker| broker == *id));
        let (fenced, active): (Vec<_>, Vec<_>) = selected.partition(|(_, is_fenced)| *is_fenced);
        let timeout = match active.len() {
            1 => self.config().request_timeout,
            _ => self.config().request_timeout.min(BROKER_TIMEOUT),
        };
        let mut responses =
            fan_out(active.iter().map(|&&(id, _)| (id, self.connections_on(id, query, timeout)))).await;
        if responses.found.is_empty() {
            let id = query.broker.or(fenced.first().map(|(id, _)| *id)).unwrap_or(-1);
            let failed = responses.broker_errors.pop_first();
            return Err(failed.map_or(ClientError::UnknownBroker { id }, |(_, error)| error));
        }
        let down = fenced.iter().map(|(id, _)| (*id, "it is down".to_owned()));
        let failed = responses.broker_errors.iter().map(|(id, error)| (*id, failure_text(error, timeout)));
        let mut list = ConnectionList { missing_brokers: down.chain(failed).collect(), ..Default::default() };
        for part in responses.found {
            list.total = list.total.saturating_add(part.total);
            list.connections.extend(part.connections);
        }
        list.connections.sort_by_cached_key(|(_, connection)| Reverse(connection.sort_key));
        list.connections.truncate(query.limit);
        Ok(list)
    }

    async fn connections_on(
        &self,
        broker: i32,
        query: ConnectionQuery<'_>,
        timeout: Duration,
    ) -> BrokerResult<ConnectionList> {
        let request = DescribeConnectionsRequest {
            user: query.user.map(Into::into),
            client_id: query.client_id.map(Into::into),
            topic: query.topic.map(Into::into),
            search: query.search.map(Into::into),
            sort_by: query.order as i8,
            limit: i32::try_from(query.limit).unwrap_or(i32::MAX),
            ..Default::default()
        };
        let mut connection = self.broker_within(broker, timeout).await?;
        let response = connection.call_with(&request, DescribeConnectionsRequest::VERSIONS, timeout).await?;
        let action = || format!("listing the connections of broker {broker}");
        check(action, response.error_code, response.error_message.as_deref())?;
        Ok(vec![Ok(ConnectionList {
            total: usize::try_from(response.total).unwrap_or(0),
            connections: response.connections.into_iter().map(|row| (broker, into_owned(row))).collect(),
            ..Default::default()
        })])
    }
}

fn failure_text(error: &ClientError, timeout: Duration) -> String {
    if let ClientError::Connect { source, .. } | ClientError::Connection { source, .. } = error
        && matches!(source.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock)
    {
        return format!("it did not respond within {} s", timeout.as_secs_f32());
    }
    let text = error.to_string();
    // The console does not negotiate versions, and a link between nodes carries only a message.
    let is_unsupported = matches!(error, ClientError::Unsupported { .. })
        || error.code() == Some(ErrorCode::UNSUPPORTED_VERSION)
        || text.contains("unknown API key");
    if is_unsupported { "it runs an earlier release, which cannot list them".to_owned() } else { text }
}

fn into_owned(row: DescribedConnection<'_>) -> DescribedConnection<'static> {
    let owned = |text: Cow<'_, str>| Cow::Owned(text.into_owned());
    DescribedConnection {
        sort_key: row.sort_key,
        address: owned(row.address),
        listener: owned(row.listener),
        principal: row.principal.map(owned),
        sasl_mechanism: row.sasl_mechanism.map(owned),
        client_id: owned(row.client_id),
        software_name: row.software_name.map(owned),
        software_version: row.software_version.map(owned),
        tls_version: row.tls_version.map(owned),
        tls_cipher: row.tls_cipher.map(owned),
        age_ms: row.age_ms,
        idle_ms: row.idle_ms,
        received_bytes: row.received_bytes,
        sent_bytes: row.sent_bytes,
        throttled_ms: row.throttled_ms,
        is_throttled: row.is_throttled,
        produced_topics: row.produced_topics.into_iter().map(owned).collect(),
        consumed_topics: row.consumed_topics.into_iter().map(owned).collect(),
        has_more_topics: row.has_more_topics,
        ..Default::default()
    }
}
