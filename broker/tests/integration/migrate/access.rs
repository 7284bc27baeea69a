//! Tests of the ACLs that `brokerctl migrate` copies. Those that only Kafka accepts are tested in
//! `tools/compat/credentials`.

use crate::harness::RunningBroker;
use crate::harness::brokerctl::{brokerctl, json, try_brokerctl};

const AUTHORIZER: [&str; 2] = [
    "--set=authorizer_class_name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "--set=super_users=User:ANONYMOUS",
];

fn source(topics: &[&str]) -> RunningBroker {
    let old = RunningBroker::start(&AUTHORIZER);
    for topic in topics {
        brokerctl(&old, &format!("topic create {topic}"), "");
        brokerctl(&old, &format!("produce {topic}"), "secret\n");
    }
    old
}

#[test]
fn selecting_topics_does_not_change_access_to_other_topics() {
    let (old, new) = (source(&["orders", "own"]), RunningBroker::start(&AUTHORIZER));
    brokerctl(&old, "acl add User:ann --topic o* --operation read", "");
    brokerctl(&old, "acl add User:eve --topic * --operation all --deny", "");
    brokerctl(&new, "topic create own", "");
    brokerctl(&new, "produce own", "mine\n");
    let selection = format!("--from {} --topic o*", old.kafka);
    brokerctl(&new, &format!("migrate --once {selection}"), "");
    brokerctl(&new, &format!("migrate finish --quiet 0 {selection}"), "");
    let acls = json(&new, "acl list");
    let fields = ["principal", "pattern_type", "resource_name"];
    let mut found: Vec<_> =
        acls.as_array().expect("a list").iter().map(|acl| fields.map(|name| acl[name].as_str())).collect();
    found.sort();
    assert_eq!(found, ["User:ann", "User:eve"].map(|user| [user, "LITERAL", "orders"].map(Some)));
}

#[test]
fn a_protected_topic_moves_to_a_cluster_without_an_authorizer_only_with_the_no_access_flag() {
    let (old, new) = (source(&["payroll"]), RunningBroker::start(&[]));
    brokerctl(&old, "acl add User:ann --topic payroll --operation read", "");
    let migrate = |rest: &str| try_brokerctl(&new, &format!("migrate {rest} --from {}", old.kafka), "");
    let plan = migrate("--dry-run").expect("a plan");
    assert!(plan.contains("SECURITY_DISABLED") && plan.contains("'migrate' would fail"), "{plan}");
    let (code, message) = migrate("--once").expect_err("exposed");
    assert!(code == 1 && message.contains("(payroll)") && message.contains("--no-access"), "{message}");
    assert_eq!(brokerctl(&new, "consume payroll", ""), "");

    migrate("--once --no-access").expect("copied");
    let (code, message) = migrate("finish --quiet 0").expect_err("ACLs are missing");
    assert!(
        code == 1 && message.contains("--no-access") && message.contains("no topics were switched"),
        "{message}"
    );
    migrate("finish --quiet 0 --no-access").expect("switched");
}
