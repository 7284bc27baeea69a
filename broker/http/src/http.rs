//! Requests and answers as the pages see them, and what every answer says to a browser.

use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, LocalBoxStream};
use futures::{FutureExt, StreamExt};
use http_body_util::Full;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::body::{self, Body, BodyError};
use crate::limits::{self, Shortage, account};

/// Each costs many times the bytes that the client sends for it.
const PATH_SEGMENTS_MAX: usize = 32;
const PARAMETERS_MAX: usize = 256;

/// Runs a task on this port's thread. Boxing it spares the build a copy of the task machinery.
pub fn spawn(task: impl Future<Output = ()> + 'static) {
    tokio::task::spawn_local(task.boxed_local());
}

/// What TLS says about a connection.
#[derive(Debug, Clone, Default)]
pub struct Channel {
    /// False for plain HTTP.
    pub is_encrypted: bool,
    /// The client's verified certificate, in DER.
    pub certificate: Option<Arc<[u8]>>,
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
        // A fast reader would keep the thread from its other connections.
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

impl From<Shortage> for Response {
    fn from(shortage: Shortage) -> Response {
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

/// What is asked for.
pub struct Request {
    /// GET, POST …; GET for HEAD, too.
    pub method: Method,
    /// The parts of the path between slashes, decoded.
    pub path: std::rc::Rc<[String]>,
    /// After the question mark.
    pub query: Query,
    /// The head.
    pub headers: HeaderMap,
    /// Who asks.
    pub peer: SocketAddr,
    /// The connection's TLS state.
    pub channel: Channel,
    pub(crate) body: Body,
    /// What the body names, for the audit log.
    pub audit: std::rc::Rc<AuditNotes>,
}

impl Request {
    /// Takes a request apart.
    ///
    /// # Errors
    /// Its path is not text, or its URL has too many parts.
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

    /// A header that is text.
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

    /// The body, read as JSON.
    ///
    /// # Errors
    /// It is too large, does not come, or is not what is expected.
    pub async fn json<T: DeserializeOwned>(&mut self) -> Result<T, Response> {
        Ok(body::parse_json(&self.body.read_all().await?)?)
    }

    /// Names what the request changes in the audit log.
    pub fn note_object(&self, object: &impl Serialize) {
        self.audit
            .object
            .get_or_init(|| format!("{:.1000}", serde_json::to_string(object).unwrap_or_default()));
    }
}

/// What a handler adds to its request's line in the audit log.
#[derive(Debug, Default)]
pub struct AuditNotes {
    /// What the request changes.
    pub object: std::cell::OnceCell<String>,
    /// The request usually changes nothing, and has a line of its own if it does.
    pub is_logged_separately: std::cell::Cell<bool>,
}

/// The query of a URL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Reads it; what is no UTF-8 is replaced.
    pub fn parse(text: &str) -> Query {
        Query(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    /// The query string, percent-encoded.
    pub fn encoded(&self) -> String {
        form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.0).finish()
    }

    /// A value, if there is one; an empty one is none.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.given(name).filter(|value| !value.is_empty())
    }

    /// A value, which may be empty.
    pub fn given(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// A value that has to be there, and may be empty.
    pub fn needed(&self, name: &str) -> Result<&str, Response> {
        self.given(name).ok_or_else(|| Response::error(400, format!("missing query parameter {name:?}")))
    }

    /// A number.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<Option<T>, Response> {
        let Some(text) = self.get(name) else { return Ok(None) };
        let number = text.trim().parse();
        number.map(Some).map_err(|_| {
            Response::error(400, format!("{name} must be an integer in the valid range, got {text:?}"))
        })
    }

    /// Whether something is asked for: `name`, `name=true` and `name=1`.
    pub fn flag(&self, name: &str) -> bool {
        matches!(self.given(name).map(str::to_lowercase).as_deref(), Some("" | "1" | "true" | "yes"))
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
        self.0.iter().filter(move |(known, _)| known == name).map(|(_, value)| value.as_str())
    }
}

/// What is answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// 200, 404 …
    pub status: u16,
    /// The media type.
    pub content_type: &'static str,
    /// The content.
    pub body: Bytes,
    /// Further headers.
    pub headers: Vec<(HeaderName, HeaderValue)>,
}

impl Response {
    /// Any content.
    pub fn new(status: u16, content_type: &'static str, body: impl Into<Bytes>) -> Self {
        Response { status, content_type, body: body.into(), headers: Vec::new() }
    }

    /// Plain text.
    pub fn text(status: u16, body: impl Into<String>) -> Self {
        Response::new(status, "text/plain; charset=utf-8", body.into())
    }

    /// JSON.
    pub fn json(body: &impl Serialize) -> Self {
        match serde_json::to_vec(body) {
            Ok(mut body) => {
                body.push(b'\n');
                Response::new(200, "application/json", body)
            }
            Err(error) => Response::error(500, format!("cannot serialize response: {error}")),
        }
    }

    /// What went wrong, as JSON: `{"error": "…"}`.
    pub fn error(status: u16, message: impl Into<String>) -> Self {
        Response { status, ..Response::json(&serde_json::json!({ "error": message.into() })) }
    }

    /// An error in Confluent's form. The first three digits of `code` are the status.
    pub fn coded(code: u32, message: &str) -> Self {
        let status = if code < 1000 { code } else { code / 100 } as u16;
        Response { status, ..Response::json(&serde_json::json!({ "error_code": code, "message": message })) }
    }

    /// The message of an error in either form.
    pub fn message(&self) -> String {
        let body: serde_json::Value = serde_json::from_slice(&self.body).unwrap_or_default();
        body["error"].as_str().or(body["message"].as_str()).unwrap_or_default().to_owned()
    }

    fn is_coded(&self) -> bool {
        self.status >= 400 && self.body.starts_with(b"{\"error_code\"")
    }

    /// Gives an error the form of [`Response::error`].
    pub fn into_plain(self) -> Self {
        if self.is_coded() { Response::error(self.status, self.message()) } else { self }
    }

    /// Gives an error Confluent's form.
    pub fn into_coded(self) -> Self {
        let code = match u32::from(self.status) {
            _ if self.status < 400 || self.is_coded() => return self,
            status @ (401 | 403 | 429) => status * 100 + 1,
            status => status,
        };
        Response { body: Response::coded(code, &self.message()).body, ..self }
    }

    /// With one more header.
    pub fn with(mut self, name: HeaderName, value: &str) -> Self {
        self.headers.extend(HeaderValue::from_str(value).ok().map(|value| (name, value)));
        self
    }

    /// As it goes to the client.
    pub fn into_hyper(self) -> hyper::Response<Full<Bytes>> {
        let length = self.body.len();
        let mut response = hyper::Response::new(Full::new(self.body));
        *response.status_mut() =
            StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        let headers = response.headers_mut();
        headers.reserve(6);
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        headers.insert(header::CACHE_CONTROL, const { HeaderValue::from_static("no-store") });
        // No browser takes it for something else, or shows it to a foreign page.
        headers.insert(header::X_CONTENT_TYPE_OPTIONS, const { HeaderValue::from_static("nosniff") });
        headers.insert(
            const { HeaderName::from_static("cross-origin-resource-policy") },
            const { HeaderValue::from_static("same-origin") },
        );
        // Said here, because an answer to HEAD has no body to count.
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
        assert_eq!((query.get("empty"), query.given("empty"), query.given("none")), (None, Some(""), None));
        assert_eq!(query.number::<usize>("limit"), Ok(Some(5)));
        assert_eq!(query.number::<usize>("none"), Ok(None));
        assert_eq!(query.number::<usize>("search").expect_err("refused").status, 400);
        assert!(query.flag("follow") && !query.flag("limit"));
        assert_eq!(query.needed("group").expect_err("refused").status, 400);
    }

    #[test]
    fn an_answer_says_what_it_is_and_that_it_is_nothing_else() {
        let response = Response::text(401, "no").into_hyper();
        let header = |name: &str| response.headers().get(name).and_then(|value| value.to_str().ok());
        assert_eq!(header("content-length"), Some("2"));
        assert_eq!(header("www-authenticate"), Some("Bearer"));
        assert_eq!(header("x-content-type-options"), Some("nosniff"));
    }
}
