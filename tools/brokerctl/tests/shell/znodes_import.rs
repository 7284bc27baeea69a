//! Tests of the warnings that `brokerctl znodes import` prints to standard error.

use std::io::Write;
use std::net::TcpListener;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

/// Imports a dump of one znode into a server that closes every connection. Returns standard error.
fn import_stderr(kind: Value, options: &[&str]) -> String {
    let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let mut child = Command::new(env!("CARGO_BIN_EXE_brokerctl"))
        .args(["znodes", "import", "-", "--zookeeper", &address, "--timeout", "1"])
        .args(options)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("brokerctl starts");
    let line = json!({ "path": "/app", "data": null, "acl": [[31, "world", "anyone"]], "kind": kind });
    writeln!(child.stdin.take().expect("piped"), "{line}").expect("brokerctl reads the dump");
    let output = child.wait_with_output().expect("brokerctl exits");
    let stderr = String::from_utf8(output.stderr).expect("UTF-8");
    assert_eq!(output.status.code(), Some(3), "{stderr}");
    stderr
}

#[test]
fn import_warns_before_writing_if_the_source_does_not_report_znode_kinds() {
    const WARNING: &str = "warning: the source does not report which znodes are containers or have a TTL";
    for options in [&[][..], &["--json"]] {
        let stderr = import_stderr(Value::Null, options);
        assert!(stderr.contains(WARNING), "{stderr}");
    }
    let stderr = import_stderr(json!("container"), &[]);
    assert!(!stderr.contains(WARNING), "{stderr}");
}
