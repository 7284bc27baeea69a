//! An HTTP client for the console's API on the admin port.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use super::{DEADLINE, RunningBroker};

pub(crate) struct HttpResponse {
    pub status: u16,
    /// The status line and the headers, in lower case.
    pub head: String,
    pub body: Vec<u8>,
}

impl HttpResponse {
    pub(crate) fn json(&self) -> Value {
        let text = String::from_utf8_lossy(&self.body);
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {text}"))
    }
}

/// Sends one request. Adds `Host` and `Authorization` unless `headers` has them.
pub(crate) fn http(
    broker: &RunningBroker,
    method: &str,
    path: &str,
    headers: &[&str],
    body: &str,
) -> HttpResponse {
    let mut stream = TcpStream::connect(broker.admin).expect("connected");
    stream.set_read_timeout(Some(DEADLINE)).expect("set");
    let mut head =
        format!("{method} {path} HTTP/1.1\r\nConnection: close\r\nContent-Length: {}\r\n", body.len());
    if !headers.iter().any(|header| header.starts_with("Host:")) {
        head += &format!("Host: {}\r\n", broker.admin);
    }
    if !headers.iter().any(|header| header.starts_with("Authorization:")) {
        head += &format!("Authorization: Bearer {TOKEN}\r\n");
    }
    headers.iter().for_each(|header| head += &format!("{header}\r\n"));
    write!(stream, "{head}\r\n{body}").expect("sent");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("a response");
    let end = response.windows(4).position(|window| window == b"\r\n\r\n").expect("a head");
    let head = String::from_utf8(response[..end].to_vec()).expect("text").to_ascii_lowercase();
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    HttpResponse { status, head, body: response.split_off(end + 4) }
}

/// The admin token, which is sent unless a request has its own `Authorization` header.
pub(crate) const TOKEN: &str = "the token of tests";
/// The header for requests with a JSON body.
pub(crate) const JSON: &str = "Content-Type: application/json";

/// Sends a GET request, asserts status 200 and returns the JSON body.
pub(crate) fn get(broker: &RunningBroker, path: &str) -> Value {
    let response = http(broker, "GET", path, &[], "");
    assert_eq!(response.status, 200, "{path}: {}", String::from_utf8_lossy(&response.body));
    response.json()
}

/// Sends a POST request, and returns the status and the JSON body.
pub(crate) fn post(broker: &RunningBroker, path: &str, body: &Value) -> (u16, Value) {
    let response = http(broker, "POST", path, &[JSON], &body.to_string());
    (response.status, response.json())
}

/// Sends a DELETE request and returns the status.
pub(crate) fn delete(broker: &RunningBroker, path: &str) -> u16 {
    http(broker, "DELETE", path, &[], "").status
}
