//! Tests of the permission that each request needs, as in ZooKeeper 3.9, and of access to the cluster's
//! metadata.

use protocol::zookeeper::permission::{ADMIN, ALL, CREATE, DELETE, READ, WRITE};
use protocol::zookeeper::{Acl, ErrorCode, Op, OpResult, Reply, Request, xid};

use super::super::ZnodeSettings;
use super::harness::{Client, Server, create};

/// Creates `/p` and `/p/child`. `world:anyone` has `permissions` on `acl_path`, and all permissions on the
/// other node.
fn tree(acl_path: &str, permissions: i32) -> (Server, Client) {
    let mut server = Server::new();
    let client = server.connect();
    server.create(&client, "/p", 0).unwrap();
    server.create(&client, "/p/child", 0).unwrap();
    let change = Request::SetAcl { path: acl_path, acl: vec![Acl { permissions, ..Acl::OPEN }], version: -1 };
    server.call(&client, &change, |_| ()).unwrap();
    (server, client)
}

fn is_denied(server: &mut Server, client: &Client, request: &Request<'_>) -> bool {
    let denial = OpResult::Error(ErrorCode::NO_AUTH);
    let has_denied_op =
        server.call(client, request, |reply| matches!(reply, Reply::Multi(all) if all.contains(&denial)));
    matches!(has_denied_op, Ok(true) | Err(ErrorCode::NO_AUTH))
}

#[test]
fn an_acl_change_whose_append_is_rejected_is_audited_as_failed() {
    let (mut server, client) = tree("/p", ALL);
    server.rejects_appends = true;
    server.send(&client, 1, &Request::SetAcl { path: "/p", acl: vec![Acl::OPEN], version: -1 });
    let results = Vec::from_iter(server.core.take_changes().iter().map(|change| change.result.is_ok()));
    assert_eq!(results, [true, false]);
}

#[test]
fn each_request_needs_the_permission_that_zookeeper_requires() {
    let path = "/p/child";
    let ops = [
        (create("/p/new", b"", 0), "/p", CREATE),
        (create(path, b"", 0), "/p", CREATE),
        (Op::Delete { path, version: -1 }, "/p", DELETE),
        (Op::Delete { path: "/p/absent", version: -1 }, "/p", DELETE),
        (Op::SetData { path, data: None, version: -1 }, path, WRITE),
        (Op::SetData { path, data: None, version: 9 }, path, WRITE),
        (Op::Check { path, version: 9 }, path, READ),
    ];
    let mut rows = vec![
        (Request::Exists { path, watch: false }, path, READ),
        (Request::GetData { path, watch: false }, path, READ),
        (Request::GetChildren { path, watch: false, with_stat: false }, path, READ),
        (Request::GetChildren { path, watch: false, with_stat: true }, path, READ),
        (Request::CountDescendants { path }, path, READ),
        (Request::DescribeNode { path }, path, READ),
        (Request::MultiRead(vec![Op::GetData { path }]), path, READ),
        (Request::MultiRead(vec![Op::GetChildren { path }]), path, READ),
        (Request::GetAcl { path }, path, READ | ADMIN),
        (Request::SetAcl { path, acl: vec![Acl::OPEN], version: -1 }, path, ADMIN),
    ];
    for (op, acl_path, needed) in ops {
        rows.push((Request::Multi(vec![op.clone()]), acl_path, needed));
        rows.push((Request::Op(op), acl_path, needed));
    }
    for (request, acl_path, any_of) in rows {
        for permissions in [READ, WRITE, CREATE, DELETE, ADMIN, ALL & !any_of] {
            let (mut server, client) = tree(acl_path, permissions);
            let expected = permissions & any_of == 0;
            assert_eq!(is_denied(&mut server, &client, &request), expected, "{request:?} with {permissions}");
        }
    }
}

#[test]
fn restored_watches_report_only_readable_nodes() {
    for (permissions, events) in [(READ, 3), (ALL & !READ, 0)] {
        let (mut server, client) = tree("/p", permissions);
        let paths = [vec!["/p", "no path", "/brokers//"], vec!["/p"], vec!["/p"], vec![], vec![]];
        server.send(&client, xid::SET_WATCHES, &Request::SetWatches { relative_zxid: 0, paths });
        let frames = std::iter::from_fn(|| server.receive(&client));
        assert_eq!(frames.filter(|(header, _)| header.xid == xid::EVENT).count(), events);
    }
}

#[test]
fn only_the_super_user_sees_a_protected_cluster() {
    let super_digest = super::super::access::digest(b"super:admin");
    let mut server = Server::with_settings(ZnodeSettings { super_digest, ..ZnodeSettings::default() });
    let (anonymous, admin) = (server.connect(), server.connect());
    server.call(&admin, &Request::Auth { scheme: "digest", credentials: b"super:admin" }, |_| ()).unwrap();
    assert!(server.exists(&anonymous, "/brokers", false));
    server.core.set_acls_enforced(true);
    let path = "/brokers/topics";
    for request in [
        Request::Exists { path: "/brokers/topics/absent", watch: false },
        Request::GetData { path, watch: false },
        Request::GetChildren { path, watch: false, with_stat: true },
        Request::GetAcl { path },
        Request::CountDescendants { path },
        Request::MultiRead(vec![Op::GetChildren { path }]),
        Request::Multi(vec![Op::Check { path, version: -1 }]),
        Request::Op(create("/admin/delete_topics/absent", b"", 0)),
    ] {
        assert!(is_denied(&mut server, &anonymous, &request), "{request:?}");
        assert!(!is_denied(&mut server, &admin, &request), "{request:?}");
    }
    assert_eq!(server.children(&anonymous, "/", false).unwrap(), ["zookeeper"]);
    let paths =
        [vec!["/brokers/topics/absent"], vec![path, "/brokers/topics/absent"], vec![], vec![], vec![]];
    server.call(&anonymous, &Request::SetWatches { relative_zxid: 0, paths }, |_| ()).unwrap();
    assert_eq!(server.core.stats().watches, 0);
}

#[test]
fn the_session_secret_is_replaced_when_no_session_needs_it() {
    let mut server = Server::new();
    let client = server.connect();
    let first = server.core.secret;
    server.restart(true);
    let (client, other) = (server.reconnect(&client), server.connect());
    assert_eq!((server.core.secret, client.timeout_ms), (first, 10_000));
    for client in [client, other] {
        server.call(&client, &Request::Close, |_| ()).unwrap();
    }
    let client = server.connect();
    assert_ne!(server.core.secret, first);
    server.restart(true);
    assert_eq!(server.reconnect(&client).session, client.session);
    let shortened = Client { password: client.password[..1].to_vec(), ..client };
    assert_eq!(server.reconnect(&shortened).session, 0);
}
