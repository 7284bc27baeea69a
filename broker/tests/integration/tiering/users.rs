//! Tests that a restore does not bring back credentials that the backed-up cluster had revoked.

use super::{Bucket, TIERED, await_point, run};
use crate::harness::RunningBroker;
use crate::harness::brokerctl::brokerctl;
use crate::harness::service::Service;

const USERS: &str = r#"bootstrap_users=user_admin="first" user_changed="first" user_deleted="first""#;

#[test]
fn only_the_user_who_runs_a_restore_keeps_a_bootstrap_password() {
    let bucket = Bucket::new();
    let old = RunningBroker::start(&bucket.flags(&[USERS, "restore_point_retention_ms=3600000"]));
    run(&old, &format!("topic create t {TIERED}"));
    run(&old, "user remove deleted");
    for user in ["admin", "changed"] {
        brokerctl(&old, &format!("user set {user}"), "second\n");
    }
    await_point(&old, true);
    drop(old);

    let secured = [USERS, "listeners=SASL_PLAINTEXT://127.0.0.1:0", "super_users=User:admin"];
    let new = RunningBroker::start(&bucket.flags(&secured));
    let console = Service::new(&new, "admin");
    let status = |(user, password): (&str, &str)| console.as_user(user, password).send("GET /v1/session").0;
    let logins = [("admin", "first"), ("changed", "first"), ("changed", "second"), ("deleted", "first")];
    assert_eq!(logins.map(status), [200, 200, 401, 200]);

    let properties = tempfile::NamedTempFile::new().unwrap();
    let text = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-256\nsasl.username=admin\nsasl.password=first\n";
    std::fs::write(&properties, text).unwrap();
    bucket.restore(&new, &format!("--force --command-config {}", properties.path().display())).unwrap();
    assert_eq!(logins.map(status), [200, 401, 200, 401]);
}
