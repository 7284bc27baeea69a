//! Tests of watch events: their delivery, their order, and the restoring of watches after a reconnect.

use protocol::zookeeper::EventKind::{ChildrenChanged, Created, DataChanged, Deleted};
use protocol::zookeeper::{ErrorCode, Op, Request};

use super::harness::{Server, create};
use crate::ZnodeSettings;

#[test]
fn an_event_comes_once_and_before_the_answer_to_the_write() {
    let mut server = Server::new();
    let client = server.connect();
    assert!(!server.exists(&client, "/a", true));
    assert!(server.children(&client, "/", true).is_ok());
    server.send(&client, 7, &Request::Op(create("/a", b"", 0)));
    assert_eq!(server.event(&client), Some((Created, "/a".into())));
    assert_eq!(server.event(&client), Some((ChildrenChanged, "/".into())));
    assert_eq!(server.hear(&client).unwrap().0.xid, 7);
    server.set(&client, "/a", b"1").unwrap();
}

#[test]
fn a_deletion_is_told_once_to_who_watches_data_and_children() {
    let mut server = Server::new();
    let (client, other) = (server.connect(), server.connect());
    server.create(&client, "/a", 0).unwrap();
    assert!(server.exists(&client, "/a", true));
    server.children(&client, "/a", true).unwrap();
    server.delete(&other, "/a").unwrap();
    assert_eq!(server.event(&client), Some((Deleted, "/a".into())));
    assert_eq!(server.hear(&client), None);
}

#[test]
fn persistent_watches_stay_until_they_are_removed() {
    let mut server = Server::new();
    let (client, other) = (server.connect(), server.connect());
    server.create(&client, "/a", 0).unwrap();
    server.ask(&client, &Request::AddWatch { path: "/a", mode: 1 }, |_| ()).unwrap();
    for path in ["/a/b", "/a/b/c"] {
        server.create(&other, path, 0).unwrap();
        assert_eq!(server.event(&client), Some((Created, path.into())));
    }
    server.set(&other, "/a/b", b"").unwrap();
    assert_eq!(server.event(&client), Some((DataChanged, "/a/b".into())));
    let remove = |kind| Request::Watches { path: "/a", kind, removes: true };
    assert_eq!(server.ask(&client, &remove(1), |_| ()), Err(ErrorCode::NO_WATCHER));
    server.ask(&client, &remove(3), |_| ()).unwrap();
    server.set(&other, "/a/b", b"").unwrap();
    assert_eq!(server.hear(&client), None);
    assert_eq!(
        server.ask(&client, &Request::AddWatch { path: "/a", mode: 7 }, |_| ()),
        Err(ErrorCode::BAD_ARGUMENTS)
    );
}

#[test]
fn who_comes_back_hears_what_has_changed_meanwhile_and_of_nothing_else() {
    let mut server = Server::new();
    let (first, other) = (server.connect(), server.connect());
    for path in ["/gone", "/changed", "/same", "/parent"] {
        server.create(&first, path, 0).unwrap();
    }
    server.send(&first, 1, &Request::Ping);
    let since = server.hear(&first).unwrap().0.zxid;
    server.delete(&other, "/gone").unwrap();
    server.set(&other, "/changed", b"").unwrap();
    server.create(&other, "/parent/child", 0).unwrap();
    server.create(&other, "/new", 0).unwrap();
    let again = server.reconnect(&first);
    let paths = [
        vec!["/gone", "/changed", "/same"],
        vec!["/new", "/absent"],
        vec!["/parent", "/same"],
        vec!["/persistent"],
        vec![],
    ];
    server.send(&again, -8, &Request::SetWatches { relative_zxid: since, paths });
    let expected =
        [(Deleted, "/gone"), (DataChanged, "/changed"), (Created, "/new"), (ChildrenChanged, "/parent")];
    for (kind, path) in expected {
        assert_eq!(server.event(&again), Some((kind, path.into())));
    }
    assert_eq!(server.hear(&again).unwrap().0.xid, -8);
    for path in ["/absent", "/persistent"] {
        server.create(&other, path, 0).unwrap();
        assert_eq!(server.event(&again), Some((Created, path.into())));
    }
    server.set(&other, "/same", b"").unwrap();
    assert_eq!(server.event(&again), Some((DataChanged, "/same".into())));
}

#[test]
fn a_change_of_rights_is_no_change_of_data_and_who_may_not_read_hears_nothing() {
    let mut server = Server::new();
    let (client, other) = (server.connect(), server.connect());
    server.create(&client, "/a", 0).unwrap();
    assert!(server.exists(&client, "/a", true));
    let closed = protocol::zookeeper::Acl { permissions: 2 | 16, ..protocol::zookeeper::Acl::OPEN };
    server.ask(&other, &Request::SetAcl { path: "/a", acl: vec![closed], version: -1 }, |_| ()).unwrap();
    server.set(&other, "/a", b"").unwrap();
    assert_eq!(server.hear(&client), None);
}

#[test]
fn events_of_a_transaction_come_in_the_order_of_its_operations() {
    let mut server = Server::new();
    let (client, other) = (server.connect(), server.connect());
    server.ask(&client, &Request::AddWatch { path: "/", mode: 1 }, |_| ()).unwrap();
    let ops = vec![
        create("/b", b"", 0),
        create("/a", b"", 0),
        Op::SetData { path: "/b", data: None, version: -1 },
        Op::Delete { path: "/a", version: -1 },
    ];
    server.ask(&other, &Request::Multi(ops), |_| ()).unwrap();
    for event in [(Created, "/b"), (Created, "/a"), (DataChanged, "/b"), (Deleted, "/a")] {
        assert_eq!(server.event(&client), Some((event.0, event.1.into())));
    }
}

#[test]
fn watches_beyond_their_memory_are_refused_and_those_that_were_granted_go_on() {
    let mut server = Server::with(ZnodeSettings { memory_bytes: 5_000, ..ZnodeSettings::default() });
    let (client, other) = (server.connect(), server.connect());
    let paths: Vec<_> = (0..100).map(|number| format!("/{number}")).collect();
    let mut watch = |path| server.ask(&client, &Request::Exists { path, watch: true }, |_| ());
    let granted = paths.iter().take_while(|path| watch(path) == Err(ErrorCode::NO_NODE)).count();
    assert_eq!((granted, watch("/more")), (20, Err(ErrorCode::QUOTA_EXCEEDED)));
    assert!(server.exists(&client, "/", false));
    server.create(&other, "/0", 0).unwrap();
    assert_eq!(server.event(&client), Some((Created, "/0".into())));
    assert!(server.exists(&client, "/0", true), "the fired watch has released its memory");

    let paths = [vec![], vec![], vec![], paths.iter().map(String::as_str).collect(), vec![]];
    let old = Request::SetWatches { relative_zxid: 0, paths };
    server.ask(&other, &old, |_| ()).unwrap();
    server.send(&other, -8, &old);
    assert_eq!(server.core.figures().watches, granted, "the other connection was closed");
}
