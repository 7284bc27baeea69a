//! The state of a source's thread: its settings, and a few clients. One operation at a time uses a client, so
//! its connections are reused however many operations are waiting.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use broker_engine::mirror::source::SourceError;
use futures::future::LocalBoxFuture;
use kafka_client::{ClientError, Config};
use tokio::sync::Semaphore;

use crate::admin::SchemaCursor;
use crate::error::convert;
use crate::settings::{Endpoint, Location};
use crate::topics::Topics;
use crate::transport::{Client, Sockets};

const CLIENT_ID: &str = "broker-mirror";
const CLIENTS_MAX: usize = 8;
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// For coordinators that are loading. Callers retry everything else.
const RETRY_TIMEOUT: Duration = Duration::from_secs(1);
/// The minimum interval between two reads of the file, each of which may request an OAuth token.
const REREAD_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) type Operation =
    Box<dyn for<'a> FnOnce(&'a Clients, &'a Client) -> LocalBoxFuture<'a, Result<(), ClientError>> + Send>;

type EndpointResult = Result<Rc<Endpoint>, SourceError>;

pub(crate) struct Clients {
    location: Location,
    /// The result of the latest read, and its time.
    endpoint: RefCell<Option<(EndpointResult, Instant)>>,
    /// Whether a call has failed since then.
    has_failed: Cell<bool>,
    idle: RefCell<Vec<Client>>,
    permits: Semaphore,
    pub topics: Topics,
    pub schema_cursor: Cell<SchemaCursor>,
}

impl Clients {
    pub(crate) fn new(location: Location) -> Clients {
        Clients {
            location,
            endpoint: RefCell::default(),
            has_failed: Cell::new(false),
            idle: RefCell::default(),
            permits: Semaphore::new(CLIENTS_MAX),
            topics: Topics::default(),
            schema_cursor: Cell::default(),
        }
    }

    pub(crate) async fn run(&self, operation: Operation) -> Result<(), SourceError> {
        let _permit = self.permits.acquire().await;
        let client = self.take_client()?;
        let outcome = operation(self, &client).await.map_err(convert);
        if !outcome.as_ref().is_err_and(needs_reconnect) {
            self.idle.borrow_mut().push(client);
        }
        outcome
    }

    /// The source may have restarted, or a password or a certificate may have been replaced.
    pub(crate) fn on_error(&self, error: &SourceError) {
        if needs_reconnect(error) {
            self.has_failed.set(true);
            self.idle.borrow_mut().clear();
        }
    }

    fn take_client(&self) -> Result<Client, SourceError> {
        let endpoint = self.endpoint()?;
        let mut idle = self.idle.borrow_mut();
        idle.retain(|client| Rc::ptr_eq(&client.transport().endpoint, &endpoint));
        Ok(idle.pop().unwrap_or_else(|| {
            // The other brokers stand in for bootstrap servers that are down.
            let mut bootstrap = endpoint.bootstrap.clone();
            bootstrap
                .extend(self.topics.addresses().into_iter().filter(|it| !endpoint.bootstrap.contains(it)));
            let config = Config {
                credentials: endpoint.connector.security.credentials.clone(),
                retry_timeout: RETRY_TIMEOUT,
                ..Config::new(CLIENT_ID, bootstrap, REQUEST_TIMEOUT)
            };
            Client::new(Sockets { endpoint, origin: Instant::now() }, config)
        }))
    }

    fn endpoint(&self) -> EndpointResult {
        let mut latest = self.endpoint.borrow_mut();
        latest.take_if(|(_, time)| self.has_failed.get() && time.elapsed() >= REREAD_INTERVAL);
        let read = || {
            self.has_failed.set(false);
            (self.location.read().map(Rc::new), Instant::now())
        };
        latest.get_or_insert_with(read).0.clone()
    }
}

fn needs_reconnect(error: &SourceError) -> bool {
    match error {
        SourceError::Unsupported(_) => false,
        SourceError::Rejected(code, _) => !code.is_retriable(),
        SourceError::Unreachable(_) | SourceError::Misconfigured(_) => true,
    }
}
