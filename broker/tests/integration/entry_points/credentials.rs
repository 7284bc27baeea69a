//! Tests that a changed or deleted credential is rejected immediately: entry point × change.
//!
//! Each row prepares a login with the old password, and completes it after the change. The HTTP and
//! re-authenticating rows also log in beforehand, so that every cache has the old password.

use std::io::Read;

use protocol::ErrorCode;
use protocol::messages::alter_user_scram_credentials::{ScramCredentialDeletion, ScramCredentialUpsertion};
use protocol::messages::*;
use protocol::sasl::plain;
use protocol::sasl::scram::{self, ITERATIONS_MIN, Mechanism, to_base64};
use serde_json::Value;

use super::clients::{self, Identity, Kafka};
use super::deployment::{Deployment, Node, PASSWORD};
use super::kafka;
use crate::harness::service::{HTTP_PORTS, Service};
use crate::harness::wait_until;

/// The only SCRAM mechanism of the listener. Users also have a credential for the other one.
const ENABLED: Mechanism = Mechanism::Sha512;
const NEW_PASSWORD: &str = "a new password";
const NODE: Node = Node::SecuredBroker;

fn start(extra_settings: &[&str]) -> Deployment {
    let settings = [
        HTTP_PORTS[0],
        HTTP_PORTS[1],
        "http_listener_name=SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=SCRAM-SHA-512,PLAIN",
    ];
    Deployment::start_cluster_with(&[&settings[..], extra_settings].concat())
}

/// Sets a user's credentials for `mechanisms`, or deletes them if `password` is `None`.
fn alter(deployment: &Deployment, user: &str, mechanisms: &[Mechanism], password: Option<&str>) {
    let mut request = AlterUserScramCredentialsRequest::default();
    for mechanism in mechanisms {
        match password {
            Some(password) => request.upsertions.push(ScramCredentialUpsertion {
                name: user.into(),
                mechanism: mechanism.wire(),
                iterations: ITERATIONS_MIN as i32,
                salt: user.as_bytes().into(),
                salted_password: mechanism.salt_password(password, user.as_bytes(), ITERATIONS_MIN).into(),
                ..Default::default()
            }),
            None => request.deletions.push(ScramCredentialDeletion {
                name: user.into(),
                mechanism: mechanism.wire(),
                ..Default::default()
            }),
        }
    }
    let mut admin = kafka(clients::ssl(deployment, NODE, Identity::SuperUser));
    assert_eq!(admin.call(&request, 0, |response| response.results[0].error_code), Some(0));
}

fn connect(deployment: &Deployment) -> Kafka {
    clients::from_this_host(deployment.listener(NODE, "SASL_PLAINTEXT"))
}

fn handshake(kafka: &mut Kafka, mechanism: &str) {
    let request = SaslHandshakeRequest { mechanism: mechanism.into() };
    assert_eq!(kafka.call(&request, 1, |response| response.error_code), Some(0));
}

/// Sends a SASL message and returns the broker's response, or `None` if the login is rejected.
fn authenticate(kafka: &mut Kafka, message: &[u8]) -> Option<Vec<u8>> {
    let request = SaslAuthenticateRequest { auth_bytes: message.into(), ..Default::default() };
    kafka.call(&request, 2, |response| (response.error_code == 0).then(|| response.auth_bytes.to_vec()))?
}

fn plain_login(kafka: &mut Kafka, user: &str, password: &str) -> bool {
    handshake(kafka, plain::NAME);
    authenticate(kafka, &plain::Login::message(user, password)).is_some()
}

/// Returns the client's final message.
fn begin_scram(kafka: &mut Kafka, mut client: scram::Client) -> String {
    handshake(kafka, ENABLED.name());
    let challenge =
        authenticate(kafka, client.first_message().as_bytes()).expect("everyone gets a challenge");
    client.final_message(&challenge).expect("a valid challenge")
}

fn scram_login(kafka: &mut Kafka, user: &str, password: &str) -> bool {
    let client_final = begin_scram(kafka, scram::Client::new(ENABLED, user, password, "nonce"));
    authenticate(kafka, client_final.as_bytes()).is_some()
}

fn service(deployment: &Deployment, port: &str) -> Service {
    Service::new(deployment.node(NODE), port)
}

fn is_accepted(service: &Service, request: &str) -> bool {
    let (status, body) = service.send(request);
    assert!([200, 401].contains(&status), "{request}: {status} {body}");
    status == 200
}

fn session_client(deployment: &Deployment, login_response: &Value) -> Service {
    let token = login_response["token"].as_str().expect("a token");
    service(deployment, "admin").with(&format!("Authorization: Bearer {token}"))
}

/// Completes a login, and returns whether it has succeeded.
type Attempt = Box<dyn FnOnce() -> bool>;
/// Prepares an attempt with a currently valid user and password.
type Prepare = fn(&Deployment, &'static str, &'static str) -> Attempt;

fn sasl(
    deployment: &Deployment,
    (user, password): (&'static str, &'static str),
    log_in: fn(&mut Kafka, &str, &str) -> bool,
    reauthenticates: bool,
) -> Attempt {
    let mut kafka = connect(deployment);
    assert!(!reauthenticates || log_in(&mut kafka, user, password));
    Box::new(move || log_in(&mut kafka, user, password))
}

fn http(service: Service, request: &'static str) -> Attempt {
    assert!(is_accepted(&service, request));
    Box::new(move || is_accepted(&service, request))
}

const ENTRY_POINTS: &[(&str, Prepare)] = &[
    ("SCRAM", |deployment, user, password| sasl(deployment, (user, password), scram_login, false)),
    ("SCRAM, re-authenticating", |deployment, user, password| {
        sasl(deployment, (user, password), scram_login, true)
    }),
    ("SCRAM, begun earlier", |deployment, user, password| {
        let mut kafka = connect(deployment);
        let client_final = begin_scram(&mut kafka, scram::Client::new(ENABLED, user, password, "nonce"));
        Box::new(move || authenticate(&mut kafka, client_final.as_bytes()).is_some())
    }),
    ("PLAIN", |deployment, user, password| sasl(deployment, (user, password), plain_login, false)),
    ("PLAIN, re-authenticating", |deployment, user, password| {
        sasl(deployment, (user, password), plain_login, true)
    }),
    ("registry", |deployment, user, password| {
        http(service(deployment, "schema_registry").as_user(user, password), "GET /schemas/types")
    }),
    ("proxy", |deployment, user, password| {
        http(service(deployment, "http_proxy").as_user(user, password), "GET /topics")
    }),
    ("console", |deployment, user, password| {
        http(service(deployment, "admin").as_user(user, password), "GET /v1/session")
    }),
    ("console session", |deployment, user, password| {
        let login_response = service(deployment, "admin").as_user(user, password).ok("POST /v1/session");
        http(session_client(deployment, &login_response), "GET /v1/session")
    }),
];

/// Each row has a user (named after the change), the mechanisms that change, and the new password or `None`
/// to delete.
const CHANGES: &[(&str, &[Mechanism], Option<&str>)] = &[
    ("both-changed", &Mechanism::ALL, Some(NEW_PASSWORD)),
    ("enabled-changed", &[ENABLED], Some(NEW_PASSWORD)),
    ("both-deleted", &Mechanism::ALL, None),
    ("enabled-deleted", &[ENABLED], None),
];

#[test]
fn a_changed_or_deleted_password_is_rejected_at_every_entry_point() {
    let deployment = start(&["connection_failed_authentication_delay_ms=1"]);
    let mut violations = Vec::new();
    for &(user, mechanisms, new_password) in CHANGES {
        alter(&deployment, user, &Mechanism::ALL, Some(PASSWORD));
        let attempts: Vec<_> =
            ENTRY_POINTS.iter().map(|(_, prepare)| prepare(&deployment, user, PASSWORD)).collect();
        alter(&deployment, user, mechanisms, new_password);
        for ((name, prepare), attempt) in ENTRY_POINTS.iter().zip(attempts) {
            if attempt() {
                violations.push(format!("{name}, {user}: the old password is accepted"));
            }
            if new_password.is_some_and(|password| !prepare(&deployment, user, password)()) {
                violations.push(format!("{name}, {user}: the new password is rejected"));
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

#[test]
fn plain_accepts_the_passwords_that_scram_accepts() {
    const ONLY_PLAIN: &str = "listener.name.sasl_plaintext.sasl.enabled.mechanisms=PLAIN";
    for (settings, expected) in [
        (&["sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN"][..], [true, true]),
        (&[ONLY_PLAIN], [false, true]),
        (&["sasl.enabled.mechanisms=PLAIN"], [false, false]),
    ] {
        let deployment = start(settings);
        let logs_in = |password: &str| plain_login(&mut connect(&deployment), "carol", password);
        alter(&deployment, "carol", &Mechanism::ALL, Some(PASSWORD));
        assert!(logs_in(PASSWORD), "{settings:?}");
        alter(&deployment, "carol", &[ENABLED], Some(NEW_PASSWORD));
        assert_eq!([PASSWORD, NEW_PASSWORD].map(logs_in), expected, "{settings:?}");
    }
}

#[test]
fn deleting_a_user_ends_a_session_whose_login_was_queued_before_the_user_existed() {
    let deployment = start(&["connection_failed_authentication_delay_ms=500"]);
    let console = service(&deployment, "admin");
    // An attempt fails if the login leaves the queue before the user exists.
    wait_until(|| {
        // Each guess occupies a queue slot for the duration of the failed-login delay.
        let guess = |number| console.as_user("carol", &format!("guess {number}")).write("GET /v1/session");
        let _guesses: Vec<_> = (0..16).map(guess).collect();
        let mut login = console.as_user("carol", PASSWORD).write("POST /v1/session");
        // The port's thread has read the earlier requests when it responds to this one.
        console.ok("GET /v1/login");
        alter(&deployment, "carol", &[ENABLED], Some(PASSWORD));
        let mut response = String::new();
        login.read_to_string(&mut response).expect("text");
        alter(&deployment, "carol", &[ENABLED], None);
        let (head, body) = response.split_once("\r\n\r\n").expect("a head");
        if head.split(' ').nth(1) != Some("200") {
            return false;
        }
        let session = session_client(&deployment, &body.parse().expect("JSON"));
        assert!(!is_accepted(&session, "GET /v1/session"));
        assert!(!is_accepted(&console.as_user("carol", PASSWORD), "GET /v1/session"));
        true
    });
}

#[test]
fn a_delegation_token_survives_a_password_change_but_not_the_deletion_of_its_user() {
    let (broker, mut operator) = crate::security::start_with(&[]);
    let connect = || clients::from_this_host(crate::security::sasl_address(&broker));
    operator.set_password("carol", PASSWORD, &Mechanism::ALL, ITERATIONS_MIN, b"salt").expect("created");
    let mut carol = connect();
    assert!(scram_login(&mut carol, "carol", PASSWORD));
    let token = carol.call(&CreateDelegationTokenRequest::default(), 3, |created| {
        (created.token_id.to_string(), to_base64(&created.hmac))
    });
    let (id, secret) = token.expect("a response");
    let begin = || {
        let mut kafka = connect();
        let client_final = begin_scram(&mut kafka, scram::Client::with_token(ENABLED, &id, &secret, "nonce"));
        move || authenticate(&mut kafka, client_final.as_bytes()).is_some()
    };
    operator.set_password("carol", NEW_PASSWORD, &Mechanism::ALL, ITERATIONS_MIN, b"salt").expect("changed");
    assert!(begin()());
    let mut in_progress = begin();
    operator.delete_user("carol").expect("deleted");
    assert_eq!([in_progress(), begin()()], [false; 2]);
    let error =
        carol.call(&CreateDelegationTokenRequest::default(), 3, |created| ErrorCode(created.error_code));
    assert_eq!(error, Some(ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED), "on her open connection");
}
