//! Requests to the admin port, as the console sends them.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use super::{DEADLINE, RunningBroker};

/// An answer.
pub struct Answer {
    pub status: u16,
    pub head: String,
    pub body: Vec<u8>,
}

impl Answer {
    pub fn json(&self) -> Value {
        let text = String::from_utf8_lossy(&self.body);
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {text}"))
    }
}

/// One request with these headers; `Host` is added if none of them is it.
pub fn http(broker: &RunningBroker, method: &str, path: &str, headers: &[&str], body: &str) -> Answer {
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
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).expect("answered");
    let end = answer.windows(4).position(|window| window == b"\r\n\r\n").expect("a head");
    let head = String::from_utf8(answer[..end].to_vec()).expect("text").to_ascii_lowercase();
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status");
    Answer { status, head, body: answer.split_off(end + 4) }
}

/// Sent with each request that has no other.
pub const TOKEN: &str = "the token of tests";
/// Sent with changes.
pub const JSON: &str = "Content-Type: application/json";

/// What is there, as JSON.
pub fn get(broker: &RunningBroker, path: &str) -> Value {
    let answer = http(broker, "GET", path, &[], "");
    assert_eq!(answer.status, 200, "{path}: {}", String::from_utf8_lossy(&answer.body));
    answer.json()
}

/// Status and answer.
pub fn post(broker: &RunningBroker, path: &str, body: &Value) -> (u16, Value) {
    let answer = http(broker, "POST", path, &[JSON], &body.to_string());
    (answer.status, answer.json())
}

/// The status.
pub fn delete(broker: &RunningBroker, path: &str) -> u16 {
    http(broker, "DELETE", path, &[], "").status
}
