//! Tests that certificates, tokens and SCRAM credentials identify the right principal.

mod oauth;
pub(crate) mod resumption;
mod scram;
mod subjects;
mod truststore;

use std::net::SocketAddr;
use std::path::Path;

use protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};

use crate::client::Client;
use crate::harness::RunningBroker;

fn launch(dir: &Path, settings: &[String]) -> RunningBroker {
    let flags: Vec<&str> = settings.iter().flat_map(|setting| ["--set", setting]).collect();
    let mut broker = RunningBroker::launch_at(dir, &flags);
    broker.wait_until_ready();
    broker
}

fn listener_address(broker: &RunningBroker, index: usize) -> SocketAddr {
    let ready = std::fs::read_to_string(&broker.ready_file).expect("readable");
    let ready: serde_json::Value = serde_json::from_str(&ready).expect("JSON");
    ready["listeners"][index]["address"].as_str().expect("text").parse().expect("an address")
}

fn begin_login(broker: &RunningBroker, mechanism: &str) -> Client {
    let mut client = Client::new(broker);
    let handshake = SaslHandshakeRequest { mechanism: mechanism.into() };
    assert_eq!(client.call(&handshake, 1, |response| response.error_code), 0);
    client
}

/// Sends a SASL message and returns the broker's response, or `None` if the login is rejected.
fn authenticate(client: &mut Client, message: &[u8]) -> Option<String> {
    let request = SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
    client.call(&request, 2, |response| {
        (response.error_code == 0).then(|| String::from_utf8_lossy(&response.auth_bytes).into_owned())
    })
}
