//! Tests of a mirror's connections to its source, and of the permissions on both sides.

use std::collections::BTreeMap;

use coord::metadata::mirror::Cut;
use coord::security::{Operation, ResourceType};
use protocol::messages::TakeCutRequest;
use storage::remote::codec::Document;

use super::*;
use crate::client::Client;
use crate::harness::brokerctl::numbers;
use crate::security::{anonymous_acl, sasl_address, start_with};
use crate::tls::{authority, certificate, temp_dir, write_private};

const ADMIN_PASSWORD: &str = "a password";

fn login(protocol: &str, user: &str, password: &str) -> String {
    format!(
        "security.protocol={protocol}\nsasl.mechanism=SCRAM-SHA-256\nsasl.username={user}\nsasl.password={password}\n"
    )
}

/// A target whose `mirror_config_dir` is `dir`.
fn start_target(dir: &Path) -> Site {
    Site::start(&[&format!("mirror_config_dir={}", dir.display())])
}

/// A source on which anonymous clients may do anything, and whose second listener has these settings.
fn start_source(protocol: &str, flags: &[&str]) -> (RunningBroker, brokerctl::client::Client) {
    let listeners = format!("--set=listeners=PLAINTEXT://127.0.0.1:0,{protocol}://127.0.0.1:0");
    start_with(&[&[&*listeners, "--set=super.users=User:admin;User:ANONYMOUS"], flags].concat())
}

#[track_caller]
fn assert_rejected(target: &RunningBroker, options: &str, expected: &str) {
    let error = error_of(target, &format!("mirror create {MIRROR} {options}"));
    assert!(error.contains(expected) && !error.contains("hunter2"), "{options}: {error}");
}

#[test]
fn a_wrong_address_file_credential_or_permission_is_named() {
    let dir = temp_dir();
    let files = dir.path().join("mirrors");
    fs::create_dir_all(files.join("directory")).expect("created");
    let ((source, _), target) = (start_source("SASL_PLAINTEXT", &[]), start_target(&files));
    run(&source, "topic create t --partitions 1");
    brokerctl(&source, "user set bob", "hunter2\n");
    let sasl = sasl_address(&source);
    write_private(dir.path(), "outside", &login("SASL_PLAINTEXT", "admin", ADMIN_PASSWORD));
    for (name, text) in [
        ("wrong", login("SASL_PLAINTEXT", "admin", "hunter2")),
        ("bob", login("SASL_PLAINTEXT", "bob", "hunter2")),
        ("invalid", login("SASL", "admin", "hunter2")),
    ] {
        write_private(&files, name, &text);
    }
    let closed = format!("127.0.0.1:{}", free_ports(1)[0]);
    assert_rejected(&target, &format!("--from {closed}"), &format!("cannot connect to {closed}"));
    assert_rejected(&target, &format!("--from {sasl}"), "may require SASL");
    for (file, expected) in [
        ("missing", "missing: No such file"),
        ("directory", "not a regular file"),
        ("../outside", "mirror_config_dir"),
        ("invalid", "security.protocol = SASL is not supported"),
        ("wrong", "SASL_AUTHENTICATION_FAILED"),
        ("bob", "AUTHORIZATION_FAILED"),
    ] {
        assert_rejected(&target, &format!("--from {sasl} --client-config {file}"), expected);
    }
    assert_rejected(
        &source,
        &format!("--from {} --client-config bob", target.kafka),
        "set mirror_config_dir",
    );
    assert!(describe(&target).is_null(), "no mirror is created");
}

#[test]
fn a_mirror_uses_tls_and_scram_and_reads_its_file_again_after_an_error() {
    let (dir, ca) = (temp_dir(), authority("source"));
    let keystore = certificate(dir.path(), "broker", &ca, 4000);
    let (source, _) =
        start_source("SASL_SSL", &[&format!("--set=ssl.keystore.location={}", keystore.display())]);
    let (target, from) = (start_target(dir.path()), sasl_address(&source));
    write_private(dir.path(), "source-ca.pem", &ca.pem());
    write_private(dir.path(), "other-ca.pem", &authority("other").pem());
    let write_config = |truststore: &str, password: &str| {
        let text = format!("{}ssl.truststore.location={truststore}\n", login("SASL_SSL", "admin", password));
        fs::write(dir.path().join("source"), text).expect("written");
    };
    run(&source, "topic create t --partitions 3");
    brokerctl(&source, "produce t", &numbers(1..=1000));
    assert_rejected(&target, &format!("--from {from}"), "set security.protocol to SSL or SASL_SSL");
    write_config("other-ca.pem", ADMIN_PASSWORD);
    let options = format!("--from {from} --client-config source --no-access");
    assert_rejected(&target, &options, "not signed by a trusted CA");
    write_config("source-ca.pem", ADMIN_PASSWORD);
    assert_rejected(&target, &format!("--from {} --client-config source", source.kafka), "TLS");
    run(&target, &format!("mirror create {MIRROR} {options}"));
    await_copied(&target, &source, "t");

    let mut target = target;
    target.kill();
    brokerctl(&source, "user set admin", "replaced\n");
    brokerctl(&source, "produce t", &numbers(1..=10));
    target.restart();
    assert!(await_problem(&target, "source").contains("SASL_AUTHENTICATION_FAILED"));
    write_config("source-ca.pem", "replaced");
    await_copied(&target, &source, "t");
}

#[test]
fn a_promotion_waits_while_the_configs_of_a_topic_cannot_be_read() {
    let dir = temp_dir();
    let ((source, _), target) = (start_source("SASL_PLAINTEXT", &[]), start_target(dir.path()));
    run(&source, "topic create t");
    brokerctl(&source, "user set bob", "hunter2\n");
    write_private(dir.path(), "bob", &login("SASL_PLAINTEXT", "bob", "hunter2"));
    for resource in ["--topic t", "--cluster"] {
        run(&source, &format!("acl add User:bob {resource} --operation all"));
    }
    run(
        &target,
        &format!("mirror create dr --from {} --client-config bob --no-access", sasl_address(&source)),
    );
    await_copied(&target, &source, "t");
    let denial = "User:bob --topic t --operation describe-configs --deny";
    run(&source, &format!("acl add {denial}"));
    run(&target, "mirror promote dr --no-wait");
    await_mirror(&target, |mirror| mirror["problems"].to_string().contains("waiting: the configs of t"));
    assert!(!is_read_only(&source, "t"));
    run(&source, &format!("acl remove {denial}"));
    await_state(&target, "stopped");
}

#[test]
fn another_cluster_at_the_address_of_the_source_is_not_copied() {
    let (mut source, target) = Site::pair();
    run(&source, "topic create t --partitions 1");
    create(&target, &source, "");
    await_copied(&target, &source, "t");
    source.kill();
    fs::remove_dir_all(source.data_dir()).expect("removed");
    source.restart();
    run(&source, "topic create other --partitions 1");
    let mirror = await_mirror(&target, |mirror| mirror["problems"].to_string().contains("another cluster"));
    assert_eq!(mirror["topics"].as_array().map(Vec::len), Some(1), "{mirror}");
}

#[test]
fn a_cut_has_only_the_topics_and_groups_that_the_client_may_access() {
    let (source, mut operator) = start_with(&[]);
    let setup = [anonymous_acl(&(ResourceType::Topic, Operation::All, "*"))];
    operator.add_acls(&setup).expect("added");
    for topic in ["open", "closed"] {
        run(&source, &format!("topic create {topic} --partitions 1"));
    }
    operator.remove_acls(&setup).expect("removed");
    let offsets: BTreeMap<_, _> =
        ["open", "closed"].map(|topic| (brokerctl::client::TopicPartition::new(topic, 0), 0)).into();
    for group in ["visible", "hidden"] {
        operator.commit(group, None, &offsets).expect("committed");
    }
    let granted = [
        (ResourceType::Cluster, Operation::Describe, "kafka-cluster"),
        (ResourceType::Topic, Operation::Read, "open"),
        (ResourceType::Topic, Operation::Describe, "closed"),
        (ResourceType::Group, Operation::Describe, "visible"),
    ];
    operator.add_acls(&granted.map(|permission| anonymous_acl(&permission))).expect("added");
    let (request, mut cut) = (TakeCutRequest::default(), None);
    wait_until(|| {
        cut = Client::new(&source).call(&request, 0, |response| Cut::from_bytes(&response.cut).ok());
        cut.is_some()
    });
    let (cut, open) = (cut.expect("taken"), operator.topic("open", false).expect("exists").id);
    assert_eq!(Vec::from_iter(cut.ends.into_keys()), [open]);
    let offsets =
        cut.groups.iter().flat_map(|it| it.offsets.iter().map(|offset| (&*it.group, offset.id.topic_id)));
    assert_eq!((cut.groups.len(), Vec::from_iter(offsets)), (1, vec![("visible", open)]));
}
