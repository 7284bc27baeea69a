//! A client for any of the broker's HTTP ports, with table-driven assertions.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use protocol::sasl::scram::to_base64;
use serde_json::Value;

use super::{DEADLINE, RunningBroker};

/// Settings that enable the schema registry and the HTTP proxy.
pub(crate) const HTTP_PORTS: [&str; 2] =
    ["schema_registry_listen=127.0.0.1:0", "http_proxy_listen=127.0.0.1:0"];

/// A client for one HTTP port, with headers that it adds to every request.
#[derive(Clone)]
pub(crate) struct Service {
    pub address: SocketAddr,
    headers: String,
}

impl Service {
    /// `port` is a key of the ready file.
    pub(crate) fn new(broker: &RunningBroker, port: &str) -> Service {
        let ready: Value =
            std::fs::read_to_string(&broker.ready_file).expect("readable").parse().expect("JSON");
        let address = ready[port].as_str().expect("the port is open").parse().expect("an address");
        Service { address, headers: "Content-Type: application/json\r\n".to_owned() }
    }

    /// Returns a copy with an extra header, which takes precedence over earlier ones.
    pub(crate) fn with(&self, header: &str) -> Service {
        Service { address: self.address, headers: format!("{header}\r\n{}", self.headers) }
    }

    pub(crate) fn as_user(&self, user: &str, password: &str) -> Service {
        self.with(&format!("Authorization: Basic {}", to_base64(format!("{user}:{password}").as_bytes())))
    }

    /// Sends `METHOD PATH [BODY]`, and returns the status and the unread body. HTTP/1.0 avoids chunks.
    pub(crate) fn open(&self, request: &str) -> (u16, BufReader<TcpStream>) {
        let (head, stream) = self.open_with_head(request);
        (head[0][9..12].parse().expect("a status"), stream)
    }

    /// A header of the response. `name` is in lower case.
    pub(crate) fn header(&self, request: &str, name: &str) -> Option<String> {
        let head = self.open_with_head(request).0;
        head.iter().find_map(|line| Some(line.strip_prefix(name)?.strip_prefix(": ")?.to_owned()))
    }

    /// Sends a request without waiting for the response.
    pub(crate) fn write(&self, request: &str) -> BufReader<TcpStream> {
        let mut parts = request.trim_start().splitn(3, ' ');
        let [method, path, body] = std::array::from_fn(|_| parts.next().unwrap_or_default());
        let mut stream = TcpStream::connect(self.address).expect("connected");
        stream.set_read_timeout(Some(DEADLINE)).expect("set");
        let request = format!(
            "{method} {path} HTTP/1.0\r\n{}Content-Length: {}\r\n\r\n{body}",
            self.headers,
            body.len()
        );
        stream.write_all(request.as_bytes()).expect("sent");
        BufReader::new(stream)
    }

    fn open_with_head(&self, request: &str) -> (Vec<String>, BufReader<TcpStream>) {
        let mut stream = self.write(request);
        let head: Vec<String> =
            (&mut stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        (head, stream)
    }

    /// Sends a request and returns the status and the body. A body that is not JSON is returned as a string.
    pub(crate) fn send(&self, request: &str) -> (u16, Value) {
        let ((status, mut stream), mut body) = (self.open(request), String::new());
        stream.read_to_string(&mut body).expect("text");
        (status, body.parse().unwrap_or(body.into()))
    }

    #[track_caller]
    pub(crate) fn ok(&self, request: &str) -> Value {
        let (status, body) = self.send(request);
        assert!(status < 300, "{request}: {status} {body}");
        body
    }

    /// Each line is `REQUEST => JSON`, whose objects may omit fields, or `REQUEST => !CODE [TEXT]` for an
    /// error.
    #[track_caller]
    pub(crate) fn expect(&self, table: &str) {
        let mut mismatches = Vec::new();
        for line in table.trim().lines() {
            let (request, expected) = line.rsplit_once(" => ").expect("an arrow");
            let (status, body) = self.send(request);
            let is_match =
                match expected.strip_prefix('!').map(|error| error.split_once(' ').unwrap_or((error, ""))) {
                    Some((code, text)) => {
                        code[..3].parse() == Ok(status)
                            && (code.len() == 3 || body["error_code"].as_u64() == code.parse().ok())
                            && body.to_string().contains(text)
                    }
                    None => status < 300 && includes(&body, &expected.parse().expect("JSON")),
                };
            mismatches.extend(
                (!is_match).then(|| format!("{request:.200} => {expected}, but got {status} {body}")),
            );
        }
        assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    }
}

fn includes(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Object(_), Value::Object(fields)) => {
            fields.iter().all(|(key, value)| includes(&actual[key], value))
        }
        (Value::Array(all), Value::Array(parts)) => {
            all.len() == parts.len() && all.iter().zip(parts).all(|(a, b)| includes(a, b))
        }
        _ => actual == expected,
    }
}
