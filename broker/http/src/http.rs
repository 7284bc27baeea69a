//! The request and response types of handlers, and the security headers of every response.

use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;

use broker_server::net::service_connections::ServiceConnection;
use bytes::Bytes;
use futures::stream::{self, LocalBoxStream};
use futures::{FutureExt, StreamExt};
use http_body_util::Full;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::body::{self, Body, BodyError};
use crate::limits::{self, LimitError, account};

/// A parsed segment or parameter takes many times its size on the wire.
const PATH_SEGMENTS_MAX: usize = 32;
const PARAMETERS_MAX: usize = 256;

/// Runs a task on this port's thread. Boxing avoids monomorphizing Tokio's task code for each future.
pub fn spawn(task: impl Future<Output = ()> + 'static) {
    tokio::task::spawn_local(task.boxed_local());
}

/// The state of a connection.
#[derive(Debug, Clone, Default)]
pub struct Channel {
    /// False for plain HTTP.
    pub is_encrypted: bool,
    /// The client's verified certificate, in DER.
    pub certificate: Option<Arc<[u8]>>,
    /// The entry in the connection list, which omits the admin port.
    pub(crate) listed: Option<Arc<ServiceConnection>>,
}

/// A response whose body may be a stream.
pub struct Reply {
    /// The status and headers, and the body unless it is a stream.
    pub response: Response,
    pub(crate) stream: Option<LocalBoxStream<'static, Bytes>>,
}

impl Reply {
    /// A body that is generated as the client reads it. Pieces of a few KiB need no charge.
    pub fn streamed(content_type: &'static str, pieces: impl Iterator<Item = String> + 'static) -> Reply {
        let mut pieces: Box<dyn Iterator<Item = String>> = Box::new(pieces.fuse());
        let chunks = std::iter::from_fn(move || {
            let mut chunk = pieces.next()?;
            while chunk.len() < account::FREE_BYTES / 2
                && let Some(piece) = pieces.next()
            {
                chunk += &piece;
            }
            Some(Bytes::from(chunk))
        });
        // Yield, so that a fast reader cannot starve the thread's other connections.
        let chunks = stream::iter(chunks).then(|chunk| tokio::task::yield_now().map(|()| chunk));
        Reply { response: Response::new(200, content_type, ""), stream: Some(chunks.boxed_local()) }
    }

    /// Reads a finite stream into the response.
    pub(crate) async fn collect(self) -> Result<Response, Response> {
        let Reply { response, stream: Some(mut stream) } = self else { return Ok(self.response) };
        let mut body = Vec::new();
        while let Some(chunk) = stream.next().await {
            limits::check_item(body.len() + chunk.len())?;
            account::charge(chunk.len())?;
            body.extend_from_slice(&chunk);
        }
        Ok(Response { body: body.into(), ..response })
    }
}

impl From<LimitError> for Response {
    fn from(shortage: LimitError) -> Response {
        Response::error(shortage.status(), format!("cannot serve the request: {shortage}"))
    }
}

impl From<Response> for Reply {
    fn from(response: Response) -> Reply {
        Reply { response, stream: None }
    }
}

impl From<BodyError> for Response {
    fn from((status, message): BodyError) -> Response {
        Response::error(status, message)
    }
}

/// A parsed request whose body has not been read yet.
pub struct Request {
    /// HEAD is mapped to GET.
    pub method: Method,
    /// The percent-decoded path segments.
    pub path: std::rc::Rc<[String]>,
    pub query: Query,
    pub headers: HeaderMap,
    pub peer: SocketAddr,
    pub channel: Channel,
    pub(crate) body: Body,
    /// Details that the handler adds to the audit log.
    pub audit: std::rc::Rc<AuditNotes>,
}

impl Request {
    /// Parses the URL of a request.
    ///
    /// # Errors
    /// The path is not UTF-8, or the URL has too many segments or parameters.
    pub fn new(
        request: hyper::Request<Body>,
        peer: SocketAddr,
        channel: Channel,
    ) -> Result<Request, Response> {
        let (head, body) = request.into_parts();
        let query = head.uri.query().unwrap_or_default();
        let count = |text: &str, separator: u8| text.bytes().filter(|byte| *byte == separator).count();
        if count(head.uri.path(), b'/') > PATH_SEGMENTS_MAX || count(query, b'&') >= PARAMETERS_MAX {
            let limits = format!("{PATH_SEGMENTS_MAX} path segments or {PARAMETERS_MAX} query parameters");
            return Err(Response::error(414, format!("the URL exceeds the limit of {limits}")));
        }
        let parts = head.uri.path().trim_start_matches('/').split('/');
        let parts =
            parts.map(|part| Some(percent_encoding::percent_decode_str(part).decode_utf8().ok()?.into()));
        let path = parts.collect::<Option<Vec<String>>>();
        let path = path.ok_or_else(|| Response::error(400, "request path is not valid UTF-8"))?;
        Ok(Request {
            audit: Default::default(),
            method: if head.method == Method::HEAD { Method::GET } else { head.method },
            path: path.into(),
            query: Query::parse(query),
            headers: head.headers,
            peer,
            channel,
            body,
        })
    }

    /// The value of a header, if it is present and visible ASCII.
    pub fn header(&self, name: impl header::AsHeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The token of `Authorization: Bearer TOKEN`.
    pub fn token(&self) -> Option<&str> {
        let (scheme, token) = self.header(header::AUTHORIZATION)?.split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
    }

    /// The `Content-Type` in lower case, without parameters.
    pub fn media_type(&self) -> String {
        self.header(header::CONTENT_TYPE)
            .and_then(|value| value.split(';').next())
            .unwrap_or_default()
            .trim()
            .to_lowercase()
    }

    /// The path for matching, without a trailing slash.
    pub fn segments(path: &[String]) -> Vec<&str> {
        path.strip_suffix(&[String::new()]).unwrap_or(path).iter().map(String::as_str).collect()
    }

    /// Reads the body and parses it as JSON.
    ///
    /// # Errors
    /// The body is too large, times out or is invalid.
    pub async fn json<T: DeserializeOwned>(&mut self) -> Result<T, Response> {
        Ok(body::parse_json(&self.body.read_all().await?)?)
    }

    /// Records the changed object for the audit log.
    pub fn set_audit_object(&self, object: &impl Serialize) {
        self.audit
            .object
            .get_or_init(|| format!("{:.1000}", serde_json::to_string(object).unwrap_or_default()));
    }
}

/// A handler's additions to the audit log entry of its request.
#[derive(Debug, Default)]
pub struct AuditNotes {
    /// The changed object, as JSON.
    pub object: std::cell::OnceCell<String>,
    /// The request usually changes nothing, and has a line of its own if it does.
    pub is_logged_separately: std::cell::Cell<bool>,
}

/// The query of a URL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Parses a query string. Invalid UTF-8 becomes replacement characters.
    pub fn parse(text: &str) -> Query {
        Query(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    /// The query string, percent-encoded.
    pub fn encoded(&self) -> String {
        form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.0).finish()
    }

    /// The value of a parameter. An empty value counts as absent.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.get_raw(name).filter(|value| !value.is_empty())
    }

    /// The value of a parameter, even if it is empty.
    pub fn get_raw(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The value of a required parameter, which may be empty.
    pub fn required(&self, name: &str) -> Result<&str, Response> {
        self.get_raw(name).ok_or_else(|| Response::error(400, format!("missing query parameter {name:?}")))
    }

    /// Parses an optional numeric parameter.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, Response> {
        let Some(text) = self.get(name) else { return Ok(None) };
        let number = text.trim().parse();
        number.map(Some).map_err(|_| {
            Response::error(400, format!("{name} must be an integer in the valid range, got {text:?}"))
        })
    }

    /// Whether a flag is set: `name`, `name=true`, `name=yes` or `name=1`.
    pub fn flag(&self, name: &str) -> bool {
        matches!(self.get_raw(name).map(str::to_lowercase).as_deref(), Some("" | "1" | "true" | "yes"))
    }

    /// Fails on a parameter that is not among `known`.
    pub fn check_known(&self, known: &[&str]) -> Result<(), Response> {
        match self.0.iter().find(|(name, _)| !known.contains(&name.as_str())) {
            Some((name, _)) => Err(Response::error(
                400,
                format!("unknown query parameter {name:?}; expected {}", known.join(", ")),
            )),
            None => Ok(()),
        }
    }

    /// The values of a parameter that may be repeated.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

/// A response with a buffered body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    pub status: u16,
    pub content_type: &'static str,
    pub body: Bytes,
    /// Headers that extend or override the default ones.
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

impl Response {
    pub fn new(status: u16, content_type: &'static str, body: impl Into<Bytes>) -> Self {
        Response { status, content_type, body: body.into(), headers: Vec::new() }
    }

    pub fn text(status: u16, body: impl Into<String>) -> Self {
        Response::new(status, "text/plain; charset=utf-8", body.into())
    }

    /// A JSON response with status 200.
    pub fn json(body: &impl Serialize) -> Self {
        match serde_json::to_vec(body) {
            Ok(mut body) => {
                body.push(b'\n');
                Response::new(200, "application/json", body)
            }
            Err(error) => Response::error(500, format!("cannot serialize response: {error}")),
        }
    }

    /// An error in the native format: `{"error": "…"}`.
    pub fn error(status: u16, message: impl Into<String>) -> Self {
        Response { status, ..Response::json(&serde_json::json!({ "error": message.into() })) }
    }

    /// An error in Confluent's format. The first three digits of `code` are the status.
    pub fn confluent_error(code: u32, message: &str) -> Self {
        let status = if code < 1000 { code } else { code / 100 } as u16;
        Response { status, ..Response::json(&serde_json::json!({ "error_code": code, "message": message })) }
    }

    /// The message of an error in either format.
    pub fn message(&self) -> String {
        let body: serde_json::Value = serde_json::from_slice(&self.body).unwrap_or_default();
        body["error"].as_str().or(body["message"].as_str()).unwrap_or_default().to_owned()
    }

    fn is_confluent_error(&self) -> bool {
        self.status >= 400 && self.body.starts_with(b"{\"error_code\"")
    }

    /// Converts an error to the format of [`Response::error`].
    pub fn into_plain(self) -> Self {
        if self.is_confluent_error() { Response::error(self.status, self.message()) } else { self }
    }

    /// Converts an error to Confluent's format.
    pub fn into_confluent(self) -> Self {
        let code = match u32::from(self.status) {
            _ if self.status < 400 || self.is_confluent_error() => return self,
            status @ (401 | 403 | 429) => status * 100 + 1,
            status => status,
        };
        Response { body: Response::confluent_error(code, &self.message()).body, ..self }
    }

    /// Adds a header, unless its value is invalid.
    pub fn with_header(mut self, name: HeaderName, value: &str) -> Self {
        self.headers.extend(HeaderValue::from_str(value).ok().map(|value| (name, value)));
        self
    }

    /// Converts to a hyper response, adding the default headers.
    pub fn into_hyper(self) -> hyper::Response<Full<Bytes>> {
        let length = self.body.len();
        let mut response = hyper::Response::new(Full::new(self.body));
        *response.status_mut() =
            StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = response.headers_mut();
        headers.reserve(6);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        headers.insert(header::CACHE_CONTROL, const { HeaderValue::from_static("no-store") });
        // Prevents MIME sniffing and cross-origin embedding.
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
        headers.insert(
            const { HeaderName::from_static("cross-origin-resource-policy") },
            const { HeaderValue::from_static("same-origin") },
        );
        // Set explicitly, because a response to HEAD has no body to derive it from.
        if self.status != 304 {
            headers.insert(header::CONTENT_LENGTH, length.into());
        }
        if self.status == 401 {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        for (name, value) in self.headers {
            headers.insert(name, value);
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_streamed_body_yields_to_other_tasks_before_each_chunk() {
        let pieces = std::iter::repeat_n("x".repeat(account::FREE_BYTES), 2);
        let mut chunks = Reply::streamed("text/plain", pieces).stream.unwrap();
        let is_ready = [(); 4].map(|()| chunks.next().now_or_never().is_some());
        assert_eq!(is_ready, [false, true, false, true]);
    }

    #[test]
    fn a_stream_is_charged_while_it_is_collected() {
        let reply = Reply::streamed("text/plain", std::iter::repeat_n("x".repeat(1 << 20), 3));
        let mut collecting = account::Account::new(Default::default()).run(reply.collect()).boxed_local();
        assert!((0..3).all(|_| (&mut collecting).now_or_never().is_none()));
        assert!(limits::MEMORY.usage().used >= 2 << 20);
    }

    #[test]
    fn a_query_has_text_numbers_and_flags() {
        let query = Query::parse("search=a%20b%2F%F0%9F%99%82&limit=5&empty=&follow");
        assert_eq!(query.get("search"), Some("a b/🙂"));
        assert_eq!(
            (query.get("empty"), query.get_raw("empty"), query.get_raw("none")),
            (None, Some(""), None)
        );
        assert_eq!(query.number::<usize>("limit"), Ok(Some(5)));
        assert_eq!(query.number::<usize>("none"), Ok(None));
        assert_eq!(query.number::<usize>("search").expect_err("rejected").status, 400);
        assert!(query.flag("follow") && !query.flag("limit"));
        assert_eq!(query.required("group").expect_err("rejected").status, 400);
    }

    #[test]
    fn a_response_has_length_challenge_and_nosniff_headers() {
        let response = Response::text(401, "no").into_hyper();
        let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
        assert_eq!(header("content-length"), Some("2"));
        assert_eq!(header("www-authenticate"), Some("Bearer"));
        assert_eq!(header("x-content-type-options"), Some("nosniff"));
    }
}
