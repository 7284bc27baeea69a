//! One connection to a broker: version negotiation, then one request at a time. It re-authenticates when its
//! SASL session is about to expire.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use bytes::Bytes;
use protocol::messages::{ApiVersionsRequest, ApiVersionsResponse, MetadataRequest};
use protocol::wire::{Decoder, Message, Request};
use protocol::{ErrorCode, frame};

use crate::sasl::Renewal;
use crate::{ClientError, Config, Route, Stream, Transport, check};

/// A broker that does not support this version of ApiVersions responds in version 0 (KIP-511).
const API_VERSIONS_VERSION: i16 = 3;
const CORRELATION_ID_BYTES: usize = 4;
/// The correlation id of the request after ApiVersions. A SASL listener closes the connection unless that
/// request is SaslHandshake.
const CORRELATION_ID_AFTER_API_VERSIONS: i32 = 2;

/// The request versions that a broker supports, by API key.
#[derive(Debug, Clone, Default)]
pub struct Versions(BTreeMap<i16, RangeInclusive<i16>>);

impl Versions {
    /// The highest version of API `key` in `wanted` that the broker supports.
    pub fn choose(&self, key: i16, wanted: RangeInclusive<i16>) -> Option<i16> {
        let supported = self.0.get(&key)?;
        let version = *supported.end().min(wanted.end());
        (supported.contains(&version) && wanted.contains(&version)).then_some(version)
    }
}

impl FromIterator<(i16, RangeInclusive<i16>)> for Versions {
    fn from_iter<I: IntoIterator<Item = (i16, RangeInclusive<i16>)>>(apis: I) -> Versions {
        Versions(apis.into_iter().collect())
    }
}

/// An open connection. A response borrows from it until the next request.
pub struct Connection<S> {
    stream: S,
    address: String,
    client_id: &'static str,
    timeout: Duration,
    versions: Versions,
    finalized_features: BTreeMap<String, i16>,
    correlation_id: i32,
    /// The API keys of the previous and the current request.
    last_keys: [Option<i16>; 2],
    response: Bytes,
    /// False from when a request is sent until its response has been read, so that it stays false after an
    /// I/O error or a cancellation. Also false after a failed re-authentication.
    is_usable: bool,
    has_credentials: bool,
    /// None unless the SASL session expires.
    renewal: Option<Renewal>,
}

impl<S: Stream> Connection<S> {
    /// Connects to `host:port`, negotiates versions, and authenticates if `config` has credentials.
    pub async fn open<T: Transport<Stream = S>>(
        transport: &T,
        config: &Config,
        address: &str,
    ) -> Result<Connection<S>, ClientError> {
        let stream = transport.connect(address, config.request_timeout).await?;
        let route = Route { stream, peer: address.to_owned(), versions: Versions::default() };
        let mut connection = Connection::from_route(route, config);
        connection.negotiate(config.software_name).await?;
        if let Some(credentials) = &config.credentials {
            connection.renewal = connection.authenticate(credentials).await?;
        }
        if let Some(expected) = transport.cluster_id() {
            let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
            let response = connection.call(&request).await?;
            let actual = response.cluster_id.as_deref().unwrap_or_default();
            if actual != expected {
                return Err(ClientError::Rejected {
                    action: format!("connecting to {address}"),
                    code: ErrorCode::INCONSISTENT_CLUSTER_ID,
                    message: Some(format!(
                        "it belongs to another cluster: '{actual}' instead of '{expected}'"
                    )),
                });
            }
        }
        Ok(connection)
    }

    pub(crate) fn from_route(route: Route<S>, config: &Config) -> Connection<S> {
        Connection {
            stream: route.stream,
            address: route.peer,
            client_id: config.client_id,
            timeout: config.request_timeout,
            versions: route.versions,
            finalized_features: BTreeMap::new(),
            correlation_id: 0,
            last_keys: [None; 2],
            response: Bytes::new(),
            is_usable: true,
            has_credentials: config.credentials.is_some(),
            renewal: None,
        }
    }

    /// The broker's `host:port`, or the peer's name if the transport did the routing.
    pub fn address(&self) -> &str {
        &self.address
    }

    pub fn stream(&self) -> &S {
        &self.stream
    }

    /// The stream, for callers that pipeline requests themselves. At [`Connection::renewal_time`] they must
    /// wait for their responses and call [`Connection::renew_session`].
    pub fn stream_mut(&mut self) -> &mut S {
        &mut self.stream
    }

    /// When to re-authenticate; none if the session does not expire.
    pub fn renewal_time(&self) -> Option<Instant> {
        self.renewal.as_ref().map(|renewal| renewal.time)
    }

    /// Re-authenticates if that is due (KIP-368). A broker closes the connection on any other request after
    /// the session has expired.
    pub async fn renew_session(&mut self) -> Result<(), ClientError> {
        let Some(renewal) = self.renewal.take_if(|renewal| renewal.is_due()) else { return Ok(()) };
        // Boxed, so that the exchange does not enlarge the future of every request.
        let renewed = Box::pin(self.authenticate(&renewal.credentials)).await;
        self.is_usable = renewed.is_ok();
        self.renewal = renewed?;
        Ok(())
    }

    /// The request versions that the broker supports.
    pub fn versions(&self) -> &Versions {
        &self.versions
    }

    /// The finalized level of a cluster feature such as `transaction.version`; 0 if the broker reports none.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.finalized_features.get(name).copied().unwrap_or(0)
    }

    /// The highest version of `M` that both sides support.
    pub fn version<'m, M: Message<'m>>(&self) -> Option<i16> {
        self.versions.choose(M::KEY, M::VERSIONS)
    }

    /// The highest version of `M` in `wanted` that both sides support, or [`ClientError::Unsupported`].
    pub fn require_version<'m, M: Message<'m>>(
        &self,
        wanted: RangeInclusive<i16>,
    ) -> Result<i16, ClientError> {
        let client_versions = *wanted.start().max(M::VERSIONS.start())..=*wanted.end().min(M::VERSIONS.end());
        self.versions.choose(M::KEY, client_versions).ok_or_else(|| ClientError::Unsupported {
            address: self.address.clone(),
            api: M::NAME.trim_end_matches("Request"),
            is_controller_only: self.versions.choose(MetadataRequest::KEY, 0..=i16::MAX).is_none(),
        })
    }

    /// Sends a request and waits for its response.
    pub async fn call<'m, 's, M: Request<'m>>(
        &'s mut self,
        request: &M,
    ) -> Result<M::Response<'s>, ClientError> {
        self.call_with(request, M::VERSIONS, self.timeout).await
    }

    /// Like [`Connection::call`], for a request whose fields exist only in `versions`.
    pub async fn call_in<'m, 's, M: Request<'m>>(
        &'s mut self,
        request: &M,
        versions: RangeInclusive<i16>,
    ) -> Result<M::Response<'s>, ClientError> {
        self.call_with(request, versions, self.timeout).await
    }

    /// Like [`Connection::call_in`], with an explicit timeout.
    pub async fn call_with<'m, 's, M: Request<'m>>(
        &'s mut self,
        request: &M,
        versions: RangeInclusive<i16>,
        timeout: Duration,
    ) -> Result<M::Response<'s>, ClientError> {
        self.renew_session().await?;
        self.exchange(request, versions, timeout).await
    }

    /// Sends a request in `version`, and returns the undecoded response, of which the caller can keep slices.
    pub async fn call_for_frame<'m, M: Request<'m>>(
        &mut self,
        request: &M,
        version: i16,
        timeout: Duration,
    ) -> Result<Bytes, ClientError> {
        self.renew_session().await?;
        self.write(request, version).await?;
        self.read(timeout).await?;
        Ok(std::mem::take(&mut self.response))
    }

    /// Like [`Connection::call`], for the requests that establish the session.
    pub(crate) async fn call_sasl<'m, 's, M: Request<'m>>(
        &'s mut self,
        request: &M,
    ) -> Result<M::Response<'s>, ClientError> {
        self.exchange(request, M::VERSIONS, self.timeout).await
    }

    async fn exchange<'m, 's, M: Request<'m>>(
        &'s mut self,
        request: &M,
        versions: RangeInclusive<i16>,
        timeout: Duration,
    ) -> Result<M::Response<'s>, ClientError> {
        let version = self.require_version::<M>(versions)?;
        self.write(request, version).await?;
        self.read(timeout).await?;
        let (_, response) = frame::decode_response::<M::Response<'s>>(&self.response, version)
            .map_err(|error| self.protocol_error(error))?;
        self.stream.throttled(response.throttle_time_ms());
        Ok(response)
    }

    /// Sends a request that has no response: Produce with `acks=0`.
    pub async fn send<'m, M: Request<'m>>(&mut self, request: &M) -> Result<(), ClientError> {
        self.renew_session().await?;
        self.write(request, self.require_version::<M>(M::VERSIONS)?).await?;
        self.is_usable = true;
        Ok(())
    }

    pub(crate) fn is_usable(&self) -> bool {
        self.is_usable
    }

    /// Frees the last response, which may be large.
    pub(crate) fn release_response(&mut self) {
        self.response = Bytes::new();
    }

    pub(crate) fn protocol_error(&self, reason: impl ToString) -> ClientError {
        ClientError::Protocol { address: self.address.clone(), reason: reason.to_string() }
    }

    async fn negotiate(&mut self, software_name: &str) -> Result<(), ClientError> {
        self.write(&api_versions_request(software_name), API_VERSIONS_VERSION).await?;
        self.read(self.timeout).await?;
        let body = &self.response[CORRELATION_ID_BYTES..];
        let response = ApiVersionsResponse::decode(&mut Decoder::new(body), API_VERSIONS_VERSION)
            .or_else(|_| ApiVersionsResponse::decode(&mut Decoder::new(body), 0))
            .map_err(|error| self.protocol_error(error))?;
        if response.api_keys.is_empty() {
            check(|| format!("fetching API versions from {}", self.address), response.error_code, None)?;
        }
        self.versions =
            response.api_keys.iter().map(|api| (api.api_key, api.min_version..=api.max_version)).collect();
        let features = response.finalized_features.iter();
        self.finalized_features =
            features.map(|feature| (feature.name.to_string(), feature.max_version_level)).collect();
        Ok(())
    }

    async fn write<'m, M: Request<'m>>(&mut self, request: &M, version: i16) -> Result<(), ClientError> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        self.last_keys = [self.last_keys[1], Some(M::KEY)];
        let frame = frame::encode_request(self.correlation_id, Some(self.client_id), request, version)
            .map_err(|error| ClientError::Unencodable { api: M::NAME, reason: error.to_string() })?;
        self.is_usable = false;
        self.stream.send(frame).await
    }

    fn explain_close(&self, mut error: ClientError) -> ClientError {
        if let ClientError::Connection { source, .. } = &mut error
            && source.kind() == io::ErrorKind::UnexpectedEof
        {
            let reason =
                match self.correlation_id == CORRELATION_ID_AFTER_API_VERSIONS && !self.has_credentials {
                    true => "closed by peer; the listener may require SASL authentication",
                    false if self.last_keys[0] == Some(MetadataRequest::KEY) => {
                        "closed by peer; the broker may have lost the metadata quorum and all other brokers"
                    }
                    false => "closed by peer",
                };
            *source = io::Error::new(io::ErrorKind::UnexpectedEof, reason);
        }
        error
    }

    async fn read(&mut self, timeout: Duration) -> Result<(), ClientError> {
        self.release_response();
        self.response = self.stream.receive(timeout).await.map_err(|error| self.explain_close(error))?;
        let expected = self.correlation_id;
        match self.response.first_chunk().map(|bytes| i32::from_be_bytes(*bytes)) {
            None => Err(self.protocol_error("response has no header")),
            Some(id) if id != expected => {
                Err(self.protocol_error(format!("expected correlation id {expected}, got {id}")))
            }
            Some(_) => {
                self.is_usable = true;
                Ok(())
            }
        }
    }
}

pub(crate) fn api_versions_request(software_name: &str) -> ApiVersionsRequest<'_> {
    ApiVersionsRequest {
        client_software_name: software_name.into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    }
}
