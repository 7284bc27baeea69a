//! Requests and answers as the pages see them, and what every answer says to a browser.

use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Incoming};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Larger bodies are refused: a record that somebody types or pastes, with room for escapes.
const BODY_BYTES_MAX: usize = 8 << 20;
/// A body that is not there after so long does not come.
const BODY_PATIENCE: Duration = Duration::from_secs(30);

/// What is asked for.
pub struct Request {
    /// GET, POST …; GET for HEAD, too.
    pub method: Method,
    /// The parts of the path between slashes, decoded.
    pub path: Vec<String>,
    /// After the question mark.
    pub query: Query,
    /// The head.
    pub headers: HeaderMap,
    /// Who asks.
    pub peer: SocketAddr,
    body: Option<Incoming>,
}

impl Request {
    /// Takes a request apart.
    ///
    /// # Errors
    /// Its path is no text.
    pub fn new(request: hyper::Request<Incoming>, peer: SocketAddr) -> Result<Request, Response> {
        let (head, body) = request.into_parts();
        let parts = head.uri.path().trim_start_matches('/').split('/');
        let parts =
            parts.map(|part| Some(percent_encoding::percent_decode_str(part).decode_utf8().ok()?.into()));
        let path = parts.collect::<Option<Vec<String>>>();
        let path = path.ok_or_else(|| Response::error(400, "request path is not valid UTF-8"))?;
        Ok(Request {
            method: if head.method == Method::HEAD { Method::GET } else { head.method },
            path,
            query: Query::parse(head.uri.query().unwrap_or_default()),
            headers: head.headers,
            peer,
            body: Some(body),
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

    /// The body, read as JSON.
    ///
    /// # Errors
    /// It is too large, does not come, or is not what is expected.
    pub async fn json<T: DeserializeOwned>(&mut self) -> Result<T, Response> {
        let body =
            self.body.take().ok_or_else(|| Response::error(400, "request body has already been read"))?;
        let too_large =
            || Response::error(413, format!("request body exceeds the limit of {BODY_BYTES_MAX} bytes"));
        if body.size_hint().lower() > BODY_BYTES_MAX as u64 {
            return Err(too_large());
        }
        let read = tokio::time::timeout(BODY_PATIENCE, Limited::new(body, BODY_BYTES_MAX).collect()).await;
        let body = match read {
            Ok(Ok(body)) => body.to_bytes(),
            Ok(Err(error)) if error.is::<http_body_util::LengthLimitError>() => return Err(too_large()),
            Ok(Err(error)) => return Err(Response::error(400, format!("cannot read request body: {error}"))),
            Err(_) => return Err(Response::error(408, "timed out reading request body")),
        };
        serde_json::from_slice(&body)
            .map_err(|error| Response::error(400, format!("invalid request body: {error}")))
    }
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
        matches!(self.given(name), Some("" | "1" | "true" | "yes"))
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
        let fixed = [
            (header::CONTENT_TYPE, self.content_type),
            (header::CACHE_CONTROL, "no-store"),
            // No browser takes it for something else, or shows it to a foreign page.
            (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
        ];
        headers.extend(fixed.map(|(name, value)| (name, HeaderValue::from_static(value))));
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
