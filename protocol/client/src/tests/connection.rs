//! Version negotiation, authentication, timeouts and connection reuse.

use bytes::Bytes;
use futures::FutureExt;
use protocol::messages::*;
use protocol::sasl::bearer;
use protocol::{ApiKey, ErrorCode};

use super::mock::{Cluster, Reply, TIMEOUT, run};
use crate::{ClientError, CoordinatorType, Credentials, Versions};

#[test]
fn the_highest_common_version_is_chosen() {
    let versions = Versions::from_iter([(0, 3..=13), (1, 4..=18)]);
    assert_eq!(versions.choose(0, 9..=12), Some(12));
    assert_eq!(versions.choose(1, 4..=30), Some(18));
    assert_eq!(versions.choose(1, 0..=3), None);
    assert_eq!(versions.choose(1, 19..=20), None);
    assert_eq!(versions.choose(2, 0..=3), None);
}

#[test]
fn an_old_broker_gets_old_request_versions() {
    let cluster = Cluster::new(&[1]);
    cluster.versions.borrow_mut().insert(ApiKey::FindCoordinator as i16, Some(0..=2));
    cluster.on(ApiKey::ApiVersions, |cluster, call| {
        let error_code = ErrorCode::UNSUPPORTED_VERSION.0;
        call.reply_in(&ApiVersionsResponse { error_code, ..cluster.api_versions() }, 0)
    });
    cluster.coordinator.set(3);
    assert_eq!(run(cluster.client().coordinator(CoordinatorType::Group, "g")).expect("found"), 3);
    let call = &cluster.calls(ApiKey::FindCoordinator)[0];
    assert_eq!((call.version, &*call.request::<FindCoordinatorRequest<'_>>().key), (2, "g"));
}

#[test]
fn a_request_without_a_common_version_is_not_sent() {
    for versions in [None, Some(900..=901)] {
        let cluster = Cluster::new(&[1]);
        cluster.versions.borrow_mut().insert(ApiKey::Metadata as i16, versions);
        let error = run(cluster.client().brokers()).expect_err("unsupported");
        assert!(matches!(error, ClientError::Unsupported { api: "Metadata", .. }), "{error}");
        assert!(cluster.calls(ApiKey::Metadata).is_empty());
    }
}

#[test]
fn malformed_responses_are_protocol_errors() {
    // No header, another correlation id, a truncated body.
    for frame in [&[][..], &[0, 0, 0, 9, 0, 0, 0, 0, 0, 0], &[0, 0, 0, 1, 0]] {
        let cluster = Cluster::new(&[1]);
        cluster.on(ApiKey::ApiVersions, move |_, _| Reply::Frame(Bytes::from_static(frame)));
        let error = run(cluster.client().brokers()).expect_err("malformed");
        assert!(matches!(error, ClientError::Protocol { .. }) && !error.is_retriable(), "{frame:?}: {error}");
    }
}

#[test]
fn a_connection_is_reused_until_a_request_times_out() {
    let cluster = Cluster::new(&[1]);
    cluster.on(ApiKey::DescribeClientQuotas, |_, _| Reply::NoResponse);
    let client = cluster.client();
    run(client.brokers()).expect("reachable");
    let error = run(client.quotas()).expect_err("no response");
    assert!(matches!(error, ClientError::Connection { .. }), "{error}");
    assert_eq!((cluster.now.get(), cluster.connections.get()), (TIMEOUT, 1));
    run(client.brokers()).expect("reconnected");
    assert_eq!(cluster.connections.get(), 2);
}

#[test]
fn the_connection_of_a_canceled_request_is_not_reused() {
    let cluster = Cluster::new(&[1]);
    let client = cluster.client();
    run(client.brokers()).expect("reachable");
    assert!(client.brokers().now_or_never().is_none(), "canceled while waiting for the response");
    run(client.brokers()).expect("reconnected");
    assert_eq!(cluster.connections.get(), 2);
}

#[test]
fn concurrent_requests_use_separate_connections() {
    let cluster = Cluster::new(&[1]);
    let client = cluster.client();
    let (brokers, topic) = run(futures::future::join(client.brokers(), client.topic("t", false)));
    assert_eq!((brokers.expect("listed").len(), topic.expect("found").partitions.len()), (3, 1));
    assert_eq!(cluster.connections.get(), 2);
}

#[test]
fn a_rejected_bearer_token_is_sent_once_and_the_challenge_is_acknowledged() {
    let cluster = Cluster::new(&[1]);
    cluster.on(ApiKey::SaslHandshake, |_, call| call.reply(&SaslHandshakeResponse::default()));
    cluster.on(ApiKey::SaslAuthenticate, |cluster, call| {
        let mut response = SaslAuthenticateResponse::default();
        match cluster.calls(ApiKey::SaslAuthenticate).len() {
            1 => response.auth_bytes = br#"{"status":"invalid_token"}"#.as_slice().into(),
            _ => response.error_code = ErrorCode::SASL_AUTHENTICATION_FAILED.0,
        }
        call.reply(&response)
    });
    let (user, password) = (String::new(), "abc.def.g".to_owned());
    let credentials =
        Credentials { mechanism: bearer::NAME, user, password, is_token: false, ..Credentials::default() };
    assert!(!format!("{credentials:?}").contains("abc"), "secrets are not printed");
    let client = cluster.client_with(|config| config.credentials = Some(credentials));
    assert_eq!(
        run(client.brokers()).expect_err("rejected").code(),
        Some(ErrorCode::SASL_AUTHENTICATION_FAILED)
    );
    let calls = cluster.calls(ApiKey::SaslAuthenticate);
    let messages: Vec<_> =
        calls.iter().map(|call| call.request::<SaslAuthenticateRequest<'_>>().auth_bytes).collect();
    assert_eq!(bearer::parse(&messages[0]), Ok(("abc.def.g", "")));
    assert_eq!(messages[1..], [&[1u8][..]]);
}
