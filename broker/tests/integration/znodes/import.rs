//! Tests that `brokerctl znodes import` and `dump` copy znodes completely, destroy nothing, and fail if a
//! difference remains.

use brokerctl::zookeeper::Zookeeper;
use protocol::zookeeper::{Acl, ErrorCode, Op, OpCode, Reply, Request, permission};
use serde_json::{Value, json};

use super::{ZOOKEEPER_FLAGS, address, children, connect, create, get, topics};
use crate::harness::RunningBroker;
use crate::harness::brokerctl::{brokerctl, try_brokerctl};

/// Runs `brokerctl znodes` against a broker's tree.
fn znodes(broker: &RunningBroker, line: &str, input: &str) -> Result<String, (u8, String)> {
    try_brokerctl(broker, &format!("--json znodes --zookeeper {} {line}", address(broker)), input)
}

fn import(source: &RunningBroker, target: &RunningBroker, arguments: &str) -> Result<Value, (u8, String)> {
    let report = znodes(target, &format!("import {} {arguments}", address(source)), "")?;
    Ok(serde_json::from_str(&report).expect("JSON"))
}

fn assert_fails<T: std::fmt::Debug>(outcome: Result<T, (u8, String)>, cause: &str) {
    let (code, message) = outcome.expect_err(cause);
    assert!(code == 1 && message.contains(cause), "{code}: {message}");
}

fn set_acl(client: &mut Zookeeper, path: &str, acl: Vec<Acl<'_>>) {
    client.call(&Request::SetAcl { path, acl, version: -1 }, |_| ()).expect("changed");
}

/// Starts a server without reserved Kafka paths, like a plain ZooKeeper.
fn start_source() -> RunningBroker {
    RunningBroker::start(&[&ZOOKEEPER_FLAGS[..], &["--set", "zookeeper_kafka=false"]].concat())
}

#[test]
fn an_old_clusters_admin_znodes_are_not_executed_as_commands() {
    let (source, target) = (start_source(), RunningBroker::start(&ZOOKEEPER_FLAGS));
    brokerctl(&target, "topic create orders", "");
    let mut old = connect(&source);
    for path in
        ["/admin", "/admin/delete_topics", "/admin/delete_topics/orders", "/config", "/config/app", "/z"]
    {
        create(&mut old, path, "data", 0).expect("created");
    }
    assert_fails(import(&source, &target, "/"), "1 problem(s), the first at /admin/delete_topics");
    assert_fails(import(&source, &target, "/admin/delete_topics/orders"), "--into");
    let line =
        json!({ "path": "/admin/delete_topics/orders", "data": null, "acl": [[31, "world", "anyone"]] });
    assert_fails(znodes(&target, "import -", &line.to_string()), "--into");
    assert!(topics(&target).contains("orders"));
    let mut new = connect(&target);
    assert_eq!(get(&mut new, "/z", false), Ok("data".to_owned()), "the rest is copied");
    assert_eq!(get(&mut new, "/config/app", false), Ok("data".to_owned()));
    import(&source, &target, "/ --into /old").expect("all of it fits there");
    assert_eq!(get(&mut new, "/old/config/app", false), Ok("data".to_owned()));
}

#[test]
fn counters_versions_lifetimes_and_read_only_parents_are_copied() {
    let source = RunningBroker::start(&ZOOKEEPER_FLAGS);
    let mut old = connect(&source);
    for path in ["/app", "/app/ids", "/app/fixed", "/app/fixed/a", "/app/fixed/a/b", "/app/fixed/a-"] {
        create(&mut old, path, "", 0).expect("created");
    }
    for _ in 0..3 {
        let path = create(&mut old, "/app/ids/n-", "", 2).expect("created");
        old.call(&Request::Op(Op::Delete { path: &path, version: -1 }), |_| ()).expect("deleted");
        znodes(&source, "set /app/ids changed", "").expect("set");
    }
    for (kind, path, flags, ttl_ms) in [
        (OpCode::CREATE_CONTAINER, "/app/locks", 4, None),
        (OpCode::CREATE_TTL, "/app/lease", 5, Some(3_600_000)),
    ] {
        let op = Op::Create { kind, path, data: None, acl: vec![Acl::OPEN], flags, ttl_ms };
        old.call(&Request::Op(op), |_| ()).expect("created");
    }
    for path in ["/app/fixed", "/app/fixed/a"] {
        set_acl(&mut old, path, vec![Acl { permissions: permission::READ, ..Acl::OPEN }]);
    }
    let dump = znodes(&source, "dump /app", "").expect("dumped");
    assert!(dump.contains(r#""kind":"container""#) && dump.contains(r#""ttl_ms":3600000"#), "{dump}");
    create(&mut old, "/mine", "", 1).expect("created");
    for from_dump in [false, true] {
        let target = RunningBroker::start(&ZOOKEEPER_FLAGS);
        for copied in [8, 0] {
            let report = match from_dump {
                true => {
                    let full_dump = znodes(&source, "dump", "").expect("dumped");
                    serde_json::from_str(&znodes(&target, "import -", &full_dump).expect("imported"))
                        .expect("JSON")
                }
                false => import(&source, &target, "/").expect("imported"),
            };
            assert_eq!([&report["copied"], &report["known"], &report["updated"]], [copied, 8 - copied, 0]);
        }
        assert_eq!(znodes(&target, "dump /app", "").as_ref(), Ok(&dump));
        let mut new = connect(&target);
        assert_eq!(create(&mut new, "/app/ids/n-", "", 2), Ok("/app/ids/n-0000000003".to_owned()));
        let version = new.call(&Request::Exists { path: "/app/ids", watch: false }, |reply| match reply {
            Reply::Stat(stat) => stat.version,
            other => panic!("{other:?}"),
        });
        assert_eq!(version.ok(), Some(3));
        assert_eq!(create(&mut new, "/app/fixed/more", "", 0), Err(ErrorCode::NO_AUTH));
        assert_eq!(get(&mut new, "/mine", false), Err(ErrorCode::NO_NODE));
    }
}

#[test]
fn a_second_run_updates_stale_nodes_and_overwrites_or_deletes_only_on_request() {
    let (source, target) = (start_source(), RunningBroker::start(&ZOOKEEPER_FLAGS));
    for line in ["set /app 0", "set /app/a 1", "set /app/b 1", "set /app/gone 1"] {
        znodes(&source, line, "").expect("set");
    }
    import(&source, &target, "/").expect("imported");
    let mut new = connect(&target);
    create(&mut new, "/other", "", 0).expect("created");
    create(&mut new, "/app/lock", "", 1).expect("created");
    znodes(&source, "set /app/a 2", "").expect("set");
    assert_eq!(import(&source, &target, "/").expect("imported")["updated"], 1);
    assert_eq!(get(&mut new, "/app/a", false), Ok("2".to_owned()));

    znodes(&target, "set /app/b newer", "").expect("set");
    assert_fails(import(&source, &target, "/"), "/app/b: differs from the source and may be newer");
    assert_eq!(get(&mut new, "/app/b", false), Ok("newer".to_owned()));
    import(&source, &target, "/ --overwrite").expect("imported");
    assert_eq!(get(&mut new, "/app/b", false), Ok("1".to_owned()));

    znodes(&source, "rm /app/gone", "").expect("deleted");
    assert_fails(import(&source, &target, "/"), "/app/gone: exists only on the target");
    assert_eq!(import(&source, &target, "/ --delete").expect("imported")["deleted"], 1);
    assert_eq!(children(&mut new, "/app", false), ["a", "b", "lock"]);
    assert_eq!(get(&mut new, "/other", false), Ok(String::new()));
}

#[test]
fn nodes_that_cannot_be_read_completely_fail_the_command() {
    let (source, target) = (start_source(), RunningBroker::start(&ZOOKEEPER_FLAGS));
    let mut old = connect(&source);
    old.call(&Request::Auth { scheme: "digest", credentials: b"app:secret" }, |_| ()).expect("accepted");
    let creator_only = Acl { scheme: "auth".into(), id: "".into(), ..Acl::OPEN };
    let readable = Acl { permissions: permission::READ, ..Acl::OPEN };
    for (path, acl) in [("/hidden", vec![creator_only.clone()]), ("/masked", vec![creator_only, readable])] {
        create(&mut old, path, "data", 0).expect("created");
        set_acl(&mut old, path, acl);
        assert_fails(znodes(&source, &format!("dump {path}"), ""), "incomplete");
        assert_fails(import(&source, &target, path), "--auth");
        assert_eq!(get(&mut connect(&target), path, false), Err(ErrorCode::NO_NODE));
    }
    assert_eq!(import(&source, &target, "/ --source-auth app:secret").expect("imported")["copied"], 2);
    assert_eq!(get(&mut connect(&target), "/hidden", false), Err(ErrorCode::NO_AUTH));
}

#[test]
fn a_dump_of_an_earlier_release_is_imported_and_a_damaged_one_is_not() {
    let target = RunningBroker::start(&ZOOKEEPER_FLAGS);
    let line = |path| json!({ "path": path, "data": "x", "acl": [[31, "world", "anyone"]], "session": 0 });
    let dump = ["/q", "/q/n-0000000007", "/elsewhere"].map(|path| format!("{}\n", line(path))).concat();
    assert_fails(znodes(&target, "import -", &format!("{dump}{{\"path\":")), "line 4");
    let mut new = connect(&target);
    assert_eq!(get(&mut new, "/q", false), Err(ErrorCode::NO_NODE));
    for _ in 0..2 {
        znodes(&target, "import - /q", &dump).expect("imported");
    }
    assert_eq!(create(&mut new, "/q/n-", "", 2), Ok("/q/n-0000000008".to_owned()));
    assert_eq!(get(&mut new, "/elsewhere", false), Err(ErrorCode::NO_NODE));
}

#[test]
fn a_node_created_on_the_target_is_replaced_only_with_overwrite() {
    let target = RunningBroker::start(&ZOOKEEPER_FLAGS);
    znodes(&target, "set /app own", "").expect("set");
    let dump = |created_ms: i64| {
        json!({
            "path": "/app", "data": "other", "acl": [[31, "world", "anyone"]], "version": 5, "acl_version": 0,
            "sequence": 0, "created_ms": created_ms, "modified_ms": i64::MAX,
        })
        .to_string()
    };
    for created_ms in [1, i64::MAX] {
        assert_fails(znodes(&target, "import -", &dump(created_ms)), "--overwrite");
        assert_eq!(get(&mut connect(&target), "/app", false), Ok("own".to_owned()));
    }
    znodes(&target, "import - --overwrite", &dump(1)).expect("imported");
    assert_eq!(get(&mut connect(&target), "/app", false), Ok("other".to_owned()));
}

#[test]
fn a_missing_parent_and_an_oversized_node_are_reported_with_their_remedies() {
    let target = RunningBroker::start(&ZOOKEEPER_FLAGS);
    let line =
        |data: &str| json!({ "path": "/config", "data": data, "acl": [[31, "world", "anyone"]] }).to_string();
    assert_fails(znodes(&target, "import - --into /old", &line("x")), "znodes set");
    znodes(&target, "set /old x", "").expect("set");
    let (_, message) =
        znodes(&target, "import - --into /old", &line(&"x".repeat(1 << 20))).expect_err("too large");
    assert!(message.contains("/old/config") && message.contains("zookeeper_frame_bytes_max"), "{message}");
    znodes(&target, "import - --into /old", &line("x")).expect("imported");
}

#[test]
fn setting_a_znode_creates_its_parents() {
    let broker = start_source();
    znodes(&broker, "set /app/config x", "").expect("set");
    assert_eq!(get(&mut connect(&broker), "/app/config", false), Ok("x".to_owned()));
}
