//! Tests that RestoreNode preserves a node's metadata and respects ACLs.

use protocol::zookeeper::permission::{ADMIN, ALL, DELETE, READ, WRITE};
use protocol::zookeeper::{Acl, ErrorCode, NodeCopy, NodeKind, Reply, Request};

use super::harness::{Client, Server};

fn copy(path: &str, permissions: i32) -> NodeCopy<'_> {
    NodeCopy {
        path,
        data: Some(b"data"),
        acl: vec![Acl { permissions, ..Acl::OPEN }],
        kind: NodeKind::Persistent,
        version: 7,
        acl_version: 3,
        creations: 0,
        created_ms: 11,
        modified_ms: 12,
        is_counted: true,
    }
}

fn restore(server: &mut Server, client: &Client, copy: NodeCopy<'_>) -> Result<(), ErrorCode> {
    server.call(client, &Request::RestoreNode(copy), |_| ())
}

#[test]
fn metadata_survives_compaction_and_counters_never_go_back() {
    let mut server = Server::new();
    let client = server.connect();
    let queue = |creations| NodeCopy { creations, kind: NodeKind::Container, ..copy("/q", ALL) };
    for node in [queue(40), copy("/q/n-0000000039", ALL), queue(5)] {
        restore(&mut server, &client, node).unwrap();
    }
    server.restart(true);
    let client = server.connect();
    let stat = server.call(&client, &Request::Exists { path: "/q", watch: false }, |reply| match reply {
        Reply::Stat(stat) => (stat.version, stat.aversion, stat.cversion, stat.ctime, stat.mtime),
        other => panic!("{other:?}"),
    });
    assert_eq!(stat, Ok((7, 3, 79, 11, 12)));
    let is_container = |reply: Reply<'_>| reply == Reply::Description(NodeKind::Container, 40);
    assert_eq!(server.call(&client, &Request::DescribeNode { path: "/q" }, is_container), Ok(true));
    assert_eq!(server.create(&client, "/q/n-", 2).unwrap(), "/q/n-0000000040");
    restore(&mut server, &client, copy("/q", ALL)).unwrap();
}

#[test]
fn only_the_connection_that_restored_a_read_only_parent_adds_children() {
    let mut server = Server::new();
    let (importer, other) = (server.connect(), server.connect());
    for path in ["/p", "/p/a", "/p/a/x", "/p/b"] {
        restore(&mut server, &importer, copy(path, READ)).unwrap();
    }
    assert_eq!(restore(&mut server, &other, copy("/p/c", ALL)), Err(ErrorCode::NO_AUTH));
    assert_eq!(restore(&mut server, &importer, copy("/zookeeper/config/a", ALL)), Err(ErrorCode::NO_AUTH));
    restore(&mut server, &importer, copy("/given", ADMIN)).unwrap();
    let change =
        Request::SetAcl { path: "/given", acl: vec![Acl { permissions: READ, ..Acl::OPEN }], version: -1 };
    server.call(&other, &change, |_| ()).unwrap();
    assert_eq!(restore(&mut server, &importer, copy("/given/a", ALL)), Err(ErrorCode::NO_AUTH));
}

#[test]
fn replacing_a_node_needs_a_permission_for_each_change() {
    let mut server = Server::new();
    let (importer, other) = (server.connect(), server.connect());
    for (path, permissions) in
        [("/w", ALL & !WRITE), ("/a", ALL & !ADMIN), ("/d", ALL & !DELETE), ("/d/x", ALL)]
    {
        restore(&mut server, &importer, copy(path, permissions)).unwrap();
    }
    server.create(&importer, "/lock", 1).unwrap();
    let with_kind = |path, kind| NodeCopy { kind, ..copy(path, ALL) };
    for (node, expected) in [
        (copy("/w", ALL), ErrorCode::NO_AUTH),
        (copy("/a", ALL), ErrorCode::NO_AUTH),
        (with_kind("/d/x", NodeKind::TimeToLive(1)), ErrorCode::NO_AUTH),
        (copy("/lock", ALL), ErrorCode::NODE_EXISTS),
        (copy("/lock/a", ALL), ErrorCode::NO_CHILDREN_FOR_EPHEMERALS),
        (copy("/absent/a", ALL), ErrorCode::NO_NODE),
        (copy("/admin/delete_topics/t", ALL), ErrorCode::BAD_ARGUMENTS),
        (copy("/a//b", ALL), ErrorCode::BAD_ARGUMENTS),
        (with_kind("/zookeeper/quota", NodeKind::Container), ErrorCode::BAD_ARGUMENTS),
        (with_kind("/new", NodeKind::Ephemeral), ErrorCode::BAD_ARGUMENTS),
        (with_kind("/new", NodeKind::TimeToLive(0)), ErrorCode::BAD_ARGUMENTS),
    ] {
        let path = node.path;
        assert_eq!(restore(&mut server, &other, node), Err(expected), "{path}");
    }
}

#[test]
fn a_container_waits_for_the_children_that_are_being_imported() {
    let mut server =
        Server::with_settings(super::super::ZnodeSettings { tick_ms: 50_000, ..Default::default() });
    let (importer, other) = (server.connect(), server.connect());
    restore(&mut server, &importer, NodeCopy { creations: 1, kind: NodeKind::Container, ..copy("/c", ALL) })
        .unwrap();
    server.advance(61_000);
    assert!(server.exists(&other, "/c", false));
    server.call(&importer, &Request::Close, |_| ()).unwrap();
    server.advance(61_000);
    assert!(!server.exists(&other, "/c", false));
}
