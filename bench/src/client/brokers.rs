//! The target cluster of a run, and the creation of clients for it.

use std::sync::Arc;
use std::time::Duration;

use client_security::{Cluster, ConnectArgs};
use kafka_client::{ClientError, Config};

use super::transport::GlommioTransport;
use super::{Client, Connection};
use crate::error::BenchError;

/// Sent as `client.id`.
pub(crate) const CLIENT_ID: &str = "bench";
/// Kafka's default `request.timeout.ms`.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Kafka's name for connections that are neither encrypted nor authenticated.
const PLAINTEXT: &str = "PLAINTEXT";

/// The connection settings of a run, by option name.
pub(crate) type ConnectionSettings = Vec<(&'static str, String)>;

/// The brokers of a run. Cheap to clone, and can be sent to other threads.
#[derive(Debug, Clone)]
pub(crate) struct Brokers(Arc<Cluster>);

impl Brokers {
    /// Resolves the brokers from the command-line options.
    pub(crate) fn from_args(args: &ConnectArgs) -> Result<Brokers, BenchError> {
        let cluster = args.cluster().map_err(|error| BenchError::Option(error.to_string()))?;
        Ok(Brokers(Arc::new(cluster)))
    }

    /// A new client, which shares no connection with others.
    pub(crate) fn client(&self) -> Client {
        self.client_with_retry_timeout(REQUEST_TIMEOUT)
    }

    /// Like [`Brokers::client`], with another retry timeout.
    pub(crate) fn client_with_retry_timeout(&self, retry_timeout: Duration) -> Client {
        let config = Config {
            credentials: self.0.connector.security.credentials.clone(),
            retry_timeout,
            ..Config::new(CLIENT_ID, self.0.bootstrap.clone(), REQUEST_TIMEOUT)
        };
        Client::new(GlommioTransport::new(Arc::clone(&self.0)), config)
    }

    /// The connection settings for the report, including the cipher that `client` negotiates.
    pub(crate) async fn settings(&self, client: &Client) -> Result<ConnectionSettings, ClientError> {
        let mut settings = vec![("bootstrap", self.0.bootstrap.join(","))];
        let protocol = self.0.connector.protocol();
        if protocol != PLAINTEXT {
            settings.push(("security-protocol", protocol.to_owned()));
        }
        // Such as TLS13_AES_256_GCM_SHA384.
        let cipher = client.any().await?.stream().socket.cipher();
        settings.extend(cipher.map(|cipher| ("cipher", format!("{cipher:?}"))));
        Ok(settings)
    }
}

/// Opens a connection for a produce or fetch loop, to the address in the client's latest metadata. It
/// bypasses the client's pool, so that the client keeps its own connection for metadata refreshes.
pub(crate) async fn connect_to_broker(client: &Client, id: i32) -> Result<Connection, ClientError> {
    let address = client.cached_brokers().remove(&id).ok_or(ClientError::UnknownBroker { id })?;
    Connection::open(client.transport(), client.config(), &address).await
}
