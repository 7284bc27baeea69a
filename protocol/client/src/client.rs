//! Routing and retries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use crate::pool::{Pool, lock};
use crate::{ClientError, Connection, CoordinatorType, Credentials, PooledConnection, Target, Transport};

/// The pause between two attempts: Kafka's default `retry.backoff.ms`.
pub const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Client settings.
#[derive(Debug, Clone)]
pub struct Config {
    /// Sent as `client.id`.
    pub client_id: &'static str,
    /// Sent in ApiVersions, which allows only letters, digits, `-` and `.`.
    pub software_name: &'static str,
    /// `host:port` of the brokers to contact first. Empty entries are ignored.
    pub bootstrap: Vec<String>,
    /// SASL credentials, if the listener requires them.
    pub credentials: Option<Credentials>,
    /// The timeout of one request. Also sent in most requests that have a timeout field.
    pub request_timeout: Duration,
    /// How long an operation is retried. Zero disables retries.
    pub retry_timeout: Duration,
    /// Whether to suggest a similar name when a topic or group does not exist. This lists all topics or
    /// groups.
    pub suggest_names: bool,
}

impl Config {
    /// No credentials, no suggestions, and `timeout` for both requests and retries.
    pub fn new(client_id: &'static str, bootstrap: Vec<String>, timeout: Duration) -> Config {
        Config {
            client_id,
            software_name: client_id,
            bootstrap,
            credentials: None,
            request_timeout: timeout,
            retry_timeout: timeout,
            suggest_names: false,
        }
    }
}

/// Cached broker addresses and coordinators.
#[derive(Default)]
pub(crate) struct Cache {
    /// Addresses by broker id.
    pub(crate) brokers: BTreeMap<i32, String>,
    pub(crate) coordinators: BTreeMap<(CoordinatorType, String), i32>,
    /// Addresses from before the last reset, tried when no bootstrap address is reachable.
    former_brokers: BTreeSet<String>,
}

/// A client of one cluster. It is cheap to create and connects on demand.
pub struct Client<T: Transport> {
    transport: T,
    config: Config,
    pool: Pool<T::Stream>,
    cache: Mutex<Cache>,
}

impl<T: Transport> Client<T> {
    /// Creates a client without connecting.
    pub fn new(transport: T, config: Config) -> Client<T> {
        Client { transport, config, pool: Pool::new(), cache: Mutex::default() }
    }

    pub fn transport(&self) -> &T {
        &self.transport
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    /// The request timeout, for the timeout field of a request.
    pub fn timeout_ms(&self) -> i32 {
        i32::try_from(self.config.request_timeout.as_millis()).unwrap_or(i32::MAX)
    }

    /// A connection to any broker: an idle one, or a new one to the first reachable bootstrap address or
    /// known broker.
    pub async fn any(&self) -> Result<PooledConnection<T::Stream>, ClientError> {
        self.routed_or_bootstrap(Target::AnyBroker).await
    }

    /// A connection for requests that the active controller handles. See [`Target::Controller`].
    pub async fn controller(&self) -> Result<PooledConnection<T::Stream>, ClientError> {
        self.routed_or_bootstrap(Target::Controller).await
    }

    /// A connection to the broker with this id.
    pub async fn broker(&self, id: i32) -> Result<PooledConnection<T::Stream>, ClientError> {
        if let Some(connection) = self.routed(Target::Broker(id)).await? {
            return Ok(connection);
        }
        self.connect(&self.address_of(id).await?).await
    }

    /// Like [`Client::broker`], with `timeout` for each step of connecting. A new connection is not pooled.
    pub(crate) async fn broker_within(
        &self,
        id: i32,
        timeout: Duration,
    ) -> Result<PooledConnection<T::Stream>, ClientError> {
        if let Some(connection) = self.routed(Target::Broker(id)).await? {
            return Ok(connection);
        }
        let address = self.address_of(id).await?;
        if let Some(connection) = self.pool.take(&address) {
            return Ok(connection);
        }
        let config = Config { request_timeout: timeout, ..self.config.clone() };
        Ok(PooledConnection::unpooled(Connection::open(&self.transport, &config, &address).await?))
    }

    async fn address_of(&self, id: i32) -> Result<String, ClientError> {
        let cached = self.cache().brokers.get(&id).cloned();
        match cached {
            Some(address) => Ok(address),
            None => self.brokers().await?.remove(&id).ok_or(ClientError::UnknownBroker { id }),
        }
    }

    /// A connection to `host:port`.
    pub async fn connect(&self, address: &str) -> Result<PooledConnection<T::Stream>, ClientError> {
        match self.pool.take(address) {
            Some(connection) => Ok(connection),
            None => Ok(self.pool.adopt(Connection::open(&self.transport, &self.config, address).await?)),
        }
    }

    /// Closes idle connections, and keeps the cached addresses.
    pub fn close_idle(&self) {
        self.pool.clear();
    }

    /// Closes idle connections and discards the cached broker addresses and coordinators. The addresses
    /// remain as fallbacks for the bootstrap list.
    pub fn reset(&self) {
        self.pool.clear();
        let cache = &mut *self.cache();
        cache.former_brokers.extend(std::mem::take(&mut cache.brokers).into_values());
        cache.coordinators.clear();
    }

    /// Repeats `attempt` while `should_retry` accepts its error, until the retry timeout expires.
    pub async fn retry<R>(
        &self,
        mut attempt: impl AsyncFnMut() -> Result<R, ClientError>,
        mut should_retry: impl FnMut(&ClientError) -> bool,
    ) -> Result<R, ClientError> {
        let deadline = self.transport.now().saturating_add(self.config.retry_timeout);
        loop {
            match attempt().await {
                Err(error) if self.transport.now() < deadline && should_retry(&error) => {
                    self.transport.sleep(RETRY_BACKOFF).await;
                }
                result => return result,
            }
        }
    }

    pub(crate) fn cache(&self) -> MutexGuard<'_, Cache> {
        lock(&self.cache)
    }

    async fn routed(&self, target: Target) -> Result<Option<PooledConnection<T::Stream>>, ClientError> {
        let route = self.transport.route(target).await?;
        Ok(route.map(|route| PooledConnection::unpooled(Connection::from_route(route, &self.config))))
    }

    async fn routed_or_bootstrap(&self, target: Target) -> Result<PooledConnection<T::Stream>, ClientError> {
        match self.routed(target).await? {
            Some(connection) => Ok(connection),
            None => self.bootstrap().await,
        }
    }

    /// Reuses an idle connection, or connects to the first reachable address. If all fail, reports the error
    /// of the first, which the user configured.
    async fn bootstrap(&self) -> Result<PooledConnection<T::Stream>, ClientError> {
        // Prefer a bootstrap broker: the tool's next invocation connects to it too, and so sees this one's
        // changes.
        let configured = self.config.bootstrap.iter().find_map(|address| self.pool.take(address));
        if let Some(connection) = configured.or_else(|| self.pool.take_any()) {
            return Ok(connection);
        }
        let known: BTreeSet<String> = {
            let cache = self.cache();
            let known = cache.brokers.values().chain(&cache.former_brokers);
            known.filter(|address| !self.config.bootstrap.contains(address)).cloned().collect()
        };
        let mut first_error = None;
        for address in self.config.bootstrap.iter().chain(&known).filter(|address| !address.is_empty()) {
            match self.connect(address).await {
                Ok(connection) => return Ok(connection),
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }
        Err(first_error.unwrap_or(ClientError::NoBootstrap))
    }
}
