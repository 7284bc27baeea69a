//! Tests that `Group:` principals match the groups of an OAuth token.

use broker_config::Config;
use broker_oauth::bearer::{BearerError, ClaimRules};
use protocol::ErrorCode;
use protocol::messages::describe_configs::DescribeConfigsResource;
use protocol::messages::{CreateDelegationTokenRequest, DescribeConfigsRequest, SaslHandshakeRequest};
use protocol::sasl::bearer;
use serde_json::{Value, json};

use super::{HEADER, authenticate, secret_key_set, secret_validator, sign};
use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::http::http;
use crate::harness::{RunningBroker, wait_until};
use crate::tls::{temp_dir, write_private};

fn token(user: &str, mut claims: Value) -> String {
    (claims["sub"], claims["exp"]) = (user.into(), u32::MAX.into());
    sign(HEADER, &claims.to_string())
}

fn groups(claim: &str, claims: Value) -> Result<Vec<String>, BearerError> {
    let rules = ClaimRules { groups_claim: Some(claim.to_owned()), ..Config::default().claim_rules() };
    secret_validator(rules).check(&token("ann", claims), 1000).map(|bearer| bearer.groups)
}

fn guids(count: usize) -> Vec<String> {
    (0..count).map(|index| format!("{index:036}")).collect()
}

#[test]
fn groups_are_read_from_the_claims_of_common_providers() {
    for (claim, claims, expected) in [
        ("groups", json!({ "groups": ["a", "", "/b/c"] }), &["a", "/b/c"][..]),
        ("groups", json!({ "groups": "CN=a b,O=c" }), &["CN=a b,O=c"]),
        ("groups", json!({ "groups": null }), &[]),
        ("groups", json!({ "roles": ["a"] }), &[]),
        ("realm_access.roles", json!({ "realm_access": { "roles": ["a"] } }), &["a"]),
        ("access.my.app.roles", json!({ "access": { "my": {}, "my.app": { "roles": ["a"] } } }), &["a"]),
        ("https://example.com/groups", json!({ "https://example.com/groups": ["a"] }), &["a"]),
        ("roles", json!({ "roles": ["a"], "hasgroups": true, "_claim_names": { "groups": "src1" } }), &["a"]),
    ] {
        assert_eq!(groups(claim, claims.clone()).expect("accepted"), expected, "{claims}");
    }
    assert_eq!(groups("groups", json!({ "groups": guids(200) })), Ok(guids(200)));
}

#[test]
fn a_token_whose_groups_cannot_all_be_used_is_rejected() {
    let error = |claims| groups("groups", claims).expect_err("rejected").to_string();
    for value in [json!(1), json!(["a", null]), json!([["a"]]), json!({ "a": true })] {
        assert!(error(json!({ "groups": value })).contains("array of strings"), "{value}");
    }
    for claims in [json!({ "_claim_names": { "groups": "src1" } }), json!({ "hasgroups": true })] {
        assert!(error(claims).contains("overage"));
    }
    assert!(groups("groups", json!({ "groups": vec!["a"; 1000] })).is_ok());
    assert!(error(json!({ "groups": vec!["a"; 1001] })).contains("1001 groups"));
    assert!(groups("groups", json!({ "groups": "a".repeat(16_384) })).is_ok());
    assert!(error(json!({ "groups": "a".repeat(16_385) })).contains("16385 bytes"));
}

/// Authenticates, or re-authenticates.
fn log_in(client: &mut Client, token: &str) -> bool {
    let handshake = SaslHandshakeRequest { mechanism: bearer::NAME.into() };
    assert_eq!(client.call(&handshake, 1, |response| response.error_code), 0);
    authenticate(client, &bearer::message(token)).is_some()
}

fn may_describe_configs(client: &mut Client, topic: &str) -> bool {
    let resource =
        DescribeConfigsResource { resource_type: 2, resource_name: topic.into(), ..Default::default() };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let error = client.call(&request, 4, |response| ErrorCode(response.results[0].error_code));
    assert!([ErrorCode::NONE, ErrorCode::TOPIC_AUTHORIZATION_FAILED].contains(&error), "{error:?}");
    error == ErrorCode::NONE
}

fn create_delegation_token(client: &mut Client) -> ErrorCode {
    client.call(&CreateDelegationTokenRequest::default(), 3, |created| ErrorCode(created.error_code))
}

/// The controller is another process, so it knows the groups only from the forwarded request.
#[test]
fn group_acls_apply_to_forwarded_requests_reauthentication_and_http() {
    let dir = temp_dir();
    let file = |name, text: &str| write_private(dir.path(), name, text).display().to_string();
    let key = format!("delegation_token_secret_key_file={}", file("key", "a key that nobody can guess"));
    let cluster =
        RunningCluster::start_controllers(1, &["journal_file_bytes=4MiB", "low_space_bytes=1MiB", &key]);
    let settings = [
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "sasl_plain_without_tls=true",
        "super_users=Group:admins",
        &format!("sasl_oauthbearer_jwks_endpoint_url={}", file("keys.json", &secret_key_set())),
    ];
    let broker = cluster.join(2, &[&settings[..], &["sasl_oauthbearer_groups_claim_name=groups"]].concat());
    let member = |user: &str, groups: &[&str]| token(user, json!({ "groups": groups }));
    let run = |broker: &RunningBroker, token: &str, line: &str| {
        let dir = temp_dir();
        let file = |name, text: &str| write_private(dir.path(), name, text).display().to_string();
        let properties = format!(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file://{}\n",
            file("token", token)
        );
        try_brokerctl(broker, &format!("--command-config {} {line}", file("client", &properties)), "")
    };
    let admin = member("root", &["admins"]);
    for line in ["Group:team --topic team-* -o all", "Group:guests --topic * -o all --deny"] {
        run(&broker, &admin, &format!("acl add {line}")).expect("a super user");
    }
    assert!(run(&broker, &admin, "acl list Group:team").expect("listed").contains("Group:team "));

    let many = token("ann", json!({ "groups": ([guids(200), vec!["team".to_owned()]].concat()) }));
    run(&broker, &many, "topic create team-a").expect("allowed by a group");
    let (team, guest) = (member("ann", &["team"]), member("ann", &["team", "guests"]));
    for denied in [&guest, &member("Group:team", &[]), &member("ann", &["a\0g4:team"])] {
        let (_, error) = run(&broker, denied, "topic create team-b").expect_err("denied");
        assert!(error.contains("TOPIC_AUTHORIZATION_FAILED"), "{error}");
    }

    let mut client = Client::new(&broker);
    for (token, is_allowed) in [(&team, true), (&guest, false), (&many, true), (&member("ann", &[]), false)] {
        assert!(log_in(&mut client, token));
        assert_eq!(may_describe_configs(&mut client, "team-a"), is_allowed);
        assert_eq!(create_delegation_token(&mut client), ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);
        let response = http(&broker, "GET", "/v1/topics", &[&format!("Authorization: Bearer {token}")], "");
        assert_eq!(response.status, 200);
        assert_eq!(response.json().to_string().contains("team-a"), is_allowed);
    }
    assert!(!log_in(&mut client, &member("bob", &["team"])), "the user must not change");

    let without_claim = cluster.join(3, &settings);
    let mut client = Client::new(&without_claim);
    assert!(log_in(&mut client, &member("ann", &["team", "admins"])));
    assert!(!may_describe_configs(&mut client, "team-a"));
    assert_eq!(create_delegation_token(&mut client), ErrorCode::DELEGATION_TOKEN_REQUEST_NOT_ALLOWED);

    // Only the DENY for guests stands between ann and the topic.
    run(&broker, &admin, "acl add User:ann --topic own -o all").expect("a super user");
    let (_, error) = run(&without_claim, &guest, "topic create own").expect_err("denied");
    assert!(error.contains("TOPIC_AUTHORIZATION_FAILED"), "{error}");
    run(&broker, &team, "topic create own").expect("allowed for the user");
}

#[test]
fn a_node_without_the_claim_warns_of_group_super_users_and_acls() {
    let dir = temp_dir();
    let keys = write_private(dir.path(), "keys.json", &secret_key_set());
    let settings = [
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super_users=User:ANONYMOUS;Group:admins",
        "listeners=PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0",
        "sasl_plain_without_tls=true",
        &format!("sasl_oauthbearer_jwks_endpoint_url={}", keys.display()),
    ];
    let cluster = RunningCluster::start(1, &settings);
    assert!(cluster.log(1).contains("Group:admins in super.users matches no client"));
    let has_warned = || cluster.log(1).contains("applies every Group: DENY to all OAuth clients");
    let log_in = || {
        assert!(log_in(
            &mut Client::connect(crate::security::sasl_address(cluster.node(1))),
            &token("ann", json!({}))
        ))
    };
    log_in();
    assert!(!has_warned());
    brokerctl(cluster.node(1), "acl add Group:guests --topic * -o all --deny", "");
    wait_until(|| {
        log_in();
        has_warned()
    });
}
