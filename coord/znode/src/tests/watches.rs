//! Tests of watch events: their delivery, their order, and the restoring of watches after a reconnect.

use protocol::zookeeper::EventKind::{ChildrenChanged, Created, DataChanged, Deleted};
use protocol::zookeeper::{ErrorCode, Op, Request};

use super::harness::{Server, create};
use crate::ZnodeSettings;

#[test]
fn an_event_fires_once_and_precedes_the_response_to_the_write() {
    let mut server = Server::new();
    let client = server.connect();
    assert!(!server.exists(&client, "/a", true));
    assert!(server.children(&client, "/", true).is_ok());
    server.send(&client, 7, &Request::Op(create("/a", b"", 0)));
    assert_eq!(server.event(&client), Some((Created, "/a".into())));
    assert_eq!(server.event(&client), Some((ChildrenChanged, "/".into())));
    assert_eq!(server.receive(&client).unwrap().0.xid, 7);
    server.set(&client, "/a", b"1").unwrap();
}

#[test]
fn a_deletion_sends_one_event_for_both_data_and_child_watches() {
    let mut server = Server::new();
    let (client, other) = (server.connect(), server.connect());
    server.create(&client, "/a", 0).unwrap();
    assert!(server.exists(&client, "/a", true));
    server.children(&client, "/a", true).unwrap();
    server.delete(&other, "/a").unwrap();
    assert_eq!(server.event(&client), Some((Deleted, "/a".into())));
    assert_eq!(server.receive(&client), None);
}

#[test]
fn persistent_watches_stay_until_they_are_removed() {
    let mut server = Server::new();
    let (client, other) = (server.connect(), server.connect());
    server.create(&client, "/a", 0).unwrap();
    server.call(&client, &Request::AddWatch { path: "/a", mode: 1 }, |_| ()).unwrap();
    for path in ["/a/b", "/a/b/c"] {
        server.create(&other, path, 0).unwrap();
        assert_eq!(server.event(&client), Some((Created, path.into())));
    }
    server.set(&other, "/a/b", b"").unwrap();
    assert_eq!(server.event(&client), Some((DataChanged, "/a/b".into())));
    let remove = |kind| Request::Watches { path: "/a", kind, removes: true };
    assert_eq!(server.call(&client, &remove(1), |_| ()), Err(ErrorCode::NO_WATCHER));
    server.call(&client, &remove(3), |_| ()).unwrap();
    server.set(&other, "/a/b", b"").unwrap();
    assert_eq!(server.receive(&client), None);
    assert_eq!(
        server.call(&client, &Request::AddWatch { path: "/a", mode: 7 }, |_| ()),
        Err(ErrorCode::BAD_ARGUMENTS)
    );
}

#[test]
fn a_reconnecting_client_receives_exactly_the_events_that_it_missed() {
    let mut server = Server::new();
    let (first, other) = (server.connect(), server.connect());
    for path in ["/gone", "/changed", "/same", "/parent"] {
        server.create(&first, path, 0).unwrap();
    }
    server.send(&first, 1, &Request::Ping);
    let since = server.receive(&first).unwrap().0.zxid;
    server.delete(&other, "/gone").unwrap();
    server.set(&other, "/changed", b"").unwrap();
    server.create(&other, "/parent/child", 0).unwrap();
    server.create(&other, "/new", 0).unwrap();
    let resumed = server.reconnect(&first);
    let paths = [
        vec!["/gone", "/changed", "/same"],
        vec!["/new", "/absent"],
        vec!["/parent", "/same"],
        vec!["/persistent"],
        vec![],
    ];
    server.send(&resumed, -8, &Request::SetWatches { relative_zxid: since, paths });
    let expected =
        [(Deleted, "/gone"), (DataChanged, "/changed"), (Created, "/new"), (ChildrenChanged, "/parent")];
    for (kind, path) in expected {
        assert_eq!(server.event(&resumed), Some((kind, path.into())));
    }
    assert_eq!(server.receive(&resumed).unwrap().0.xid, -8);
    for path in ["/absent", "/persistent"] {
        server.create(&other, path, 0).unwrap();
        assert_eq!(server.event(&resumed), Some((Created, path.into())));
    }
    server.set(&other, "/same", b"").unwrap();
    assert_eq!(server.event(&resumed), Some((DataChanged, "/same".into())));
}

#[test]
fn an_acl_change_fires_no_watch_and_events_need_the_read_permission() {
    let mut server = Server::new();
    let (client, other) = (server.connect(), server.connect());
    server.create(&client, "/a", 0).unwrap();
    assert!(server.exists(&client, "/a", true));
    let unreadable = protocol::zookeeper::Acl { permissions: 2 | 16, ..protocol::zookeeper::Acl::OPEN };
    server.call(&other, &Request::SetAcl { path: "/a", acl: vec![unreadable], version: -1 }, |_| ()).unwrap();
    server.set(&other, "/a", b"").unwrap();
    assert_eq!(server.receive(&client), None);
}

#[test]
fn events_of_a_transaction_come_in_the_order_of_its_operations() {
    let mut server = Server::new();
    let (client, other) = (server.connect(), server.connect());
    server.call(&client, &Request::AddWatch { path: "/", mode: 1 }, |_| ()).unwrap();
    let ops = vec![
        create("/b", b"", 0),
        create("/a", b"", 0),
        Op::SetData { path: "/b", data: None, version: -1 },
        Op::Delete { path: "/a", version: -1 },
    ];
    server.call(&other, &Request::Multi(ops), |_| ()).unwrap();
    for event in [(Created, "/b"), (Created, "/a"), (DataChanged, "/b"), (Deleted, "/a")] {
        assert_eq!(server.event(&client), Some((event.0, event.1.into())));
    }
}

#[test]
fn watches_beyond_the_memory_limit_are_rejected_and_existing_ones_still_fire() {
    let mut server = Server::with_settings(ZnodeSettings { memory_bytes: 5_000, ..ZnodeSettings::default() });
    let (client, other) = (server.connect(), server.connect());
    let paths: Vec<_> = (0..100).map(|number| format!("/{number}")).collect();
    let mut watch = |path| server.call(&client, &Request::Exists { path, watch: true }, |_| ());
    let granted = paths.iter().take_while(|path| watch(path) == Err(ErrorCode::NO_NODE)).count();
    assert_eq!((granted, watch("/more")), (20, Err(ErrorCode::QUOTA_EXCEEDED)));
    assert!(server.exists(&client, "/", false));
    server.create(&other, "/0", 0).unwrap();
    assert_eq!(server.event(&client), Some((Created, "/0".into())));
    assert!(server.exists(&client, "/0", true), "the fired watch has released its memory");

    let paths = [vec![], vec![], vec![], paths.iter().map(String::as_str).collect(), vec![]];
    let set_watches = Request::SetWatches { relative_zxid: 0, paths };
    server.call(&other, &set_watches, |_| ()).unwrap();
    server.send(&other, -8, &set_watches);
    assert_eq!(server.core.stats().watches, granted, "the other connection was closed");
}
