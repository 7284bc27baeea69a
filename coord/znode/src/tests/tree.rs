//! Tests of nodes, versions, transactions, ACLs and quotas.

use protocol::zookeeper::{Acl, ErrorCode, Op, OpCode, OpResult, Reply, Request, Stat, permission};

use super::super::ZnodeSettings;
use super::harness::{Client, Server, create};

fn stat(server: &mut Server, client: &Client, path: &str) -> Stat {
    let stat = server.call(client, &Request::Exists { path, watch: false }, |reply| match reply {
        Reply::Stat(stat) => stat,
        other => panic!("{other:?}"),
    });
    stat.unwrap()
}

#[test]
fn sequential_names_count_all_children_that_were_ever_created() {
    let mut server = Server::new();
    let client = server.connect();
    server.create(&client, "/q", 0).unwrap();
    assert_eq!(server.create(&client, "/q/a-", 2).unwrap(), "/q/a-0000000000");
    server.create(&client, "/q/plain", 0).unwrap();
    server.delete(&client, "/q/a-0000000000").unwrap();
    assert_eq!(server.create(&client, "/q/b-", 3).unwrap(), "/q/b-0000000002");
    assert_eq!(server.create(&client, "/q/", 2).unwrap(), "/q/0000000003");
    server.restart(true);
    let client = server.connect();
    assert_eq!(server.create(&client, "/q/c-", 2).unwrap(), "/q/c-0000000004");
    let found = stat(&mut server, &client, "/q");
    assert_eq!((found.cversion, found.num_children), (2 * 5 - 4, 4));
}

#[test]
fn a_sequential_child_of_the_root_needs_no_name_prefix() {
    let mut server = Server::new();
    let client = server.connect();
    assert_eq!(server.create(&client, "/", 2).unwrap(), "/0000000000");
    assert_eq!(server.create(&client, "/", 3).unwrap(), "/0000000001");
}

#[test]
fn the_stat_tracks_child_changes_and_data_changes_separately() {
    let mut server = Server::new();
    let client = server.connect();
    server.create(&client, "/a", 0).unwrap();
    let fresh = stat(&mut server, &client, "/a");
    assert_eq!((fresh.version, fresh.cversion, fresh.aversion), (0, 0, 0));
    assert_eq!((fresh.czxid, fresh.data_length), (fresh.mzxid, 1));
    server.create(&client, "/a/b", 0).unwrap();
    server.set(&client, "/a", b"long").unwrap();
    let changed = stat(&mut server, &client, "/a");
    assert!(fresh.czxid < changed.pzxid && changed.pzxid < changed.mzxid);
    assert_eq!((changed.version, changed.cversion, changed.num_children, changed.data_length), (1, 1, 1, 4));
    server.delete(&client, "/a/b").unwrap();
    let emptied = stat(&mut server, &client, "/a");
    assert!(emptied.pzxid > changed.mzxid);
    assert_eq!((emptied.cversion, emptied.num_children), (2, 0));
}

#[test]
fn absent_data_and_empty_data_differ() {
    let mut server = Server::new();
    let client = server.connect();
    for (path, data) in [("/none", None), ("/empty", Some(&b""[..]))] {
        let op =
            Op::Create { kind: OpCode::CREATE, path, data, acl: vec![Acl::OPEN], flags: 0, ttl_ms: None };
        server.call(&client, &Request::Op(op), |_| ()).unwrap();
        let read = Request::GetData { path, watch: false };
        let found = server.call(&client, &read, |reply| match reply {
            Reply::Data(data, _) => data.map(|data| data.to_vec()),
            other => panic!("{other:?}"),
        });
        assert_eq!(found.unwrap().as_deref(), data);
    }
}

#[test]
fn invalid_operations_are_rejected_with_zookeepers_errors() {
    let mut server = Server::new();
    let client = server.connect();
    server.create(&client, "/a", 0).unwrap();
    server.create(&client, "/e", 1).unwrap();
    let mut rejected = |path: &str, flags| server.create(&client, path, flags).unwrap_err();
    assert_eq!(rejected("/a", 0), ErrorCode::NODE_EXISTS);
    assert_eq!(rejected("/", 0), ErrorCode::NODE_EXISTS);
    assert_eq!(rejected("/x/y", 0), ErrorCode::NO_NODE);
    assert_eq!(rejected("/a/", 0), ErrorCode::BAD_ARGUMENTS);
    assert_eq!(rejected("a", 0), ErrorCode::BAD_ARGUMENTS);
    assert_eq!(rejected("/a/b", 9), ErrorCode::BAD_ARGUMENTS);
    assert_eq!(rejected("/a/b", 5), ErrorCode::BAD_ARGUMENTS, "TTL mode without a TTL");
    assert_eq!(rejected("/e/b", 0), ErrorCode::NO_CHILDREN_FOR_EPHEMERALS);
    server.create(&client, "/a/b", 0).unwrap();
    assert_eq!(server.delete(&client, "/a"), Err(ErrorCode::NOT_EMPTY));
    assert_eq!(server.delete(&client, "/zookeeper"), Err(ErrorCode::BAD_ARGUMENTS));
    assert_eq!(server.delete(&client, "/none"), Err(ErrorCode::NO_NODE));
    let wrong_version = Request::Op(Op::SetData { path: "/a", data: None, version: 3 });
    assert_eq!(server.call(&client, &wrong_version, |_| ()), Err(ErrorCode::BAD_VERSION));
    assert_eq!(server.call(&client, &Request::Reconfig, |_| ()), Err(ErrorCode::RECONFIG_DISABLED));
}

#[test]
fn a_transaction_is_atomic() {
    let mut server = Server::new();
    let client = server.connect();
    let results = |server: &mut Server, ops| {
        let found = server.call(&client, &Request::Multi(ops), |reply| match reply {
            Reply::Multi(results) => results.iter().map(|result| format!("{result:?}")).collect::<Vec<_>>(),
            other => panic!("{other:?}"),
        });
        found.unwrap()
    };
    assert!(results(&mut server, vec![]).is_empty());
    let failing = vec![
        create("/a", b"", 0),
        create("/a/b", b"", 0),
        Op::Check { path: "/none", version: -1 },
        create("/c", b"", 0),
    ];
    let codes = [ErrorCode::OK, ErrorCode::OK, ErrorCode::NO_NODE, ErrorCode::RUNTIME_INCONSISTENCY];
    assert_eq!(results(&mut server, failing), codes.map(|code| format!("{:?}", OpResult::Error(code))));
    assert!(!server.exists(&client, "/a", false));
    let own_changes = vec![
        create("/a", b"", 0),
        create("/a/s-", b"", 2),
        Op::Delete { path: "/a/s-0000000000", version: 0 },
        Op::Delete { path: "/a", version: 0 },
    ];
    assert_eq!(results(&mut server, own_changes).len(), 4);
    assert!(!server.exists(&client, "/a", false));
    let before = server.dump();
    server.restart(true);
    assert_eq!(server.dump(), before);
}

#[test]
fn an_acl_grants_access_only_to_matching_clients() {
    let mut server = Server::new();
    let (owner, anonymous) = (server.connect(), server.connect());
    let auth = Request::Auth { scheme: "digest", credentials: b"user:secret" };
    server.send(&owner, -4, &auth);
    assert_eq!(server.receive(&owner).unwrap().0.xid, -4);
    let creator_acl = Acl { permissions: permission::ALL, scheme: "auth".into(), id: "".into() };
    let op = Op::Create {
        kind: OpCode::CREATE,
        path: "/own",
        data: None,
        acl: vec![creator_acl],
        flags: 0,
        ttl_ms: None,
    };
    server.call(&owner, &Request::Op(op), |_| ()).unwrap();
    let read = Request::GetData { path: "/own", watch: true };
    assert!(server.call(&owner, &read, |_| ()).is_ok());
    assert_eq!(server.call(&anonymous, &read, |_| ()), Err(ErrorCode::NO_AUTH));
    assert_eq!(server.create(&anonymous, "/own/a", 0), Err(ErrorCode::NO_AUTH));
    let open = Request::SetAcl { path: "/own", acl: vec![Acl::OPEN], version: 0 };
    assert_eq!(server.call(&anonymous, &open, |_| ()), Err(ErrorCode::NO_AUTH));
    server.call(&owner, &open, |_| ()).unwrap();
    assert!(server.call(&anonymous, &read, |_| ()).is_ok());
    assert_eq!(server.call(&owner, &open, |_| ()), Err(ErrorCode::BAD_VERSION));
    let unknown = Request::Auth { scheme: "kerberos", credentials: b"" };
    server.send(&anonymous, -4, &unknown);
    assert_eq!(server.receive(&anonymous).unwrap().1, Err(ErrorCode::AUTH_FAILED));
    assert_eq!(server.closed, [anonymous.connection]);
}

#[test]
fn a_full_tree_rejects_growth_but_allows_shrinking_and_deletion() {
    let mut server = Server::with_settings(ZnodeSettings { memory_bytes: 2_000, ..ZnodeSettings::default() });
    let client = server.connect();
    let mut created = 0;
    while server.create(&client, &format!("/{created}"), 0).is_ok() {
        created += 1;
    }
    assert!((3..20).contains(&created), "{created}");
    assert_eq!(server.create(&client, "/a", 0), Err(ErrorCode::QUOTA_EXCEEDED));
    assert_eq!(server.set(&client, "/0", b"longer"), Err(ErrorCode::QUOTA_EXCEEDED));
    server.set(&client, "/0", b"").unwrap();
    for path in ["/0", "/1"] {
        server.delete(&client, path).unwrap();
    }
    server.create(&client, "/a", 0).unwrap();
}

#[test]
fn quotas_track_their_subtree_and_hard_limits_are_enforced() {
    let mut server =
        Server::with_settings(ZnodeSettings { enforces_quotas: true, ..ZnodeSettings::default() });
    let client = server.connect();
    server.create(&client, "/a", 0).unwrap();
    server.create(&client, "/a/1", 0).unwrap();
    server.create(&client, "/zookeeper/quota/a", 0).unwrap();
    let limits = create(
        "/zookeeper/quota/a/zookeeper_limits",
        b"count=-1,bytes=-1;byteHardLimit=-1;countHardLimit=3",
        0,
    );
    server.call(&client, &Request::Op(limits), |_| ()).unwrap();
    server.create(&client, "/zookeeper/quota/a/zookeeper_stats", 0).unwrap();
    server.create(&client, "/a/2", 0).unwrap();
    assert_eq!(server.create(&client, "/a/3", 0), Err(ErrorCode::QUOTA_EXCEEDED));
    server.create(&client, "/b", 0).unwrap();
    for restarts in [false, true] {
        if restarts {
            server.restart(true);
        }
        let client = server.connect();
        let stats = Request::GetData { path: "/zookeeper/quota/a/zookeeper_stats", watch: false };
        let found = server.call(&client, &stats, |reply| match reply {
            Reply::Data(Some(data), _) => String::from_utf8(data.into_owned()).unwrap(),
            other => panic!("{other:?}"),
        });
        assert_eq!(found.unwrap(), "count=3,bytes=3");
    }
}

/// Asserts that another client's read gets no response until `change` is committed.
fn assert_read_awaits_commit(server: &mut Server, change: &Request<'_>, read: &Request<'_>) {
    let (writer, reader) = (server.connect(), server.connect());
    server.auto_commit = false;
    server.send(&writer, 1, change);
    server.send(&reader, 1, read);
    assert!(server.receive(&reader).is_none());
    server.commit();
    for client in [writer, reader] {
        assert!(server.receive(&client).unwrap().1.is_ok());
    }
}

#[test]
fn the_acl_of_a_built_in_node_is_not_visible_before_it_is_committed() {
    for path in ["/", "/zookeeper", "/zookeeper/quota"] {
        let acl = vec![Acl { permissions: permission::READ, ..Acl::OPEN }];
        let change = Request::SetAcl { path, acl, version: -1 };
        assert_read_awaits_commit(&mut Server::new(), &change, &Request::GetAcl { path });
    }
}

#[test]
fn the_usage_of_a_quota_is_not_visible_before_it_is_committed() {
    let mut server = Server::new();
    let (client, stats) = (server.connect(), "/zookeeper/quota/a/zookeeper_stats");
    for path in ["/a", "/zookeeper/quota/a", "/zookeeper/quota/a/zookeeper_limits", stats] {
        server.create(&client, path, 0).unwrap();
    }
    let change = Request::Op(create("/a/1", b"", 0));
    assert_read_awaits_commit(&mut server, &change, &Request::GetData { path: stats, watch: false });
}

#[test]
fn quotas_count_the_earlier_operations_of_a_transaction() {
    let mut server =
        Server::with_settings(ZnodeSettings { enforces_quotas: true, ..ZnodeSettings::default() });
    let client = server.connect();
    server.create(&client, "/a", 0).unwrap();
    server.create(&client, "/zookeeper/quota/a", 0).unwrap();
    let limits = create("/zookeeper/quota/a/zookeeper_limits", b"byteHardLimit=4;countHardLimit=2", 0);
    server.call(&client, &Request::Op(limits), |_| ()).unwrap();
    let grow = Op::SetData { path: "/a", data: Some(b"xxx"), version: -1 };
    let delete = Op::Delete { path: "/a/1", version: -1 };
    for (ops, expected) in [
        (vec![create("/a/1", b"", 0), create("/a/2", b"", 0)], Some(1)),
        (vec![grow, create("/a/1", b"xx", 0)], Some(1)),
        (vec![create("/a/1", b"xxx", 0), delete, create("/a/2", b"xxx", 0)], None),
    ] {
        let rejected = server.call(&client, &Request::Multi(ops), |reply| {
            let Reply::Multi(results) = reply else { panic!("{reply:?}") };
            results.iter().position(|result| *result == OpResult::Error(ErrorCode::QUOTA_EXCEEDED))
        });
        assert_eq!(rejected, Ok(expected));
    }
    assert_eq!(server.children(&client, "/a", false).unwrap(), ["2"]);
}

#[test]
fn small_requests_cannot_allocate_gigabytes() {
    let mut server = Server::new();
    let client = server.connect();
    server.create(&client, "/large", 0).unwrap();
    server.set(&client, "/large", &vec![1; 1 << 20]).unwrap();
    let first_rejected = |reply: Reply<'_>| {
        let Reply::Multi(results) = reply else { panic!("{reply:?}") };
        results.iter().position(|result| *result == OpResult::Error(ErrorCode::QUOTA_EXCEEDED))
    };
    let reads = Request::MultiRead(vec![Op::GetData { path: "/large" }; 100]);
    assert_eq!(server.call(&client, &reads, first_rejected), Ok(Some(33)));

    let credentials = format!("{}:password", "u".repeat(60_000));
    let login = Request::Auth { scheme: "digest", credentials: credentials.as_bytes() };
    server.call(&client, &login, |_| ()).unwrap();
    let set_creator_acl = |entries| Request::SetAcl {
        path: "/large",
        acl: vec![Acl { scheme: "auth".into(), ..Acl::OPEN }; entries],
        version: -1,
    };
    assert_eq!(server.call(&client, &set_creator_acl(2), |_| ()), Err(ErrorCode::INVALID_ACL));
    server.call(&client, &set_creator_acl(1), |_| ()).unwrap();
    let writes = Request::Multi(vec![Op::SetData { path: "/large", data: None, version: -1 }; 100]);
    assert_eq!(server.call(&client, &writes, first_rejected), Ok(Some(70)));

    server.auto_commit = false;
    server.send(&client, 0, &Request::Op(create("/other", b"", 0)));
    (1..=100).for_each(|xid| server.send(&client, xid, &Request::GetData { path: "/large", watch: false }));
    server.commit();
    assert_eq!(std::iter::from_fn(|| server.receive(&client)).count(), 33);
    assert_eq!(server.closed, [client.connection]);
}

#[test]
fn names_count_as_memory_and_deletion_releases_all_of_it() {
    let mut server = Server::new();
    let client = server.connect();
    let (empty, long) = (server.core.stats().bytes, format!("/a/{}", "n".repeat(10_000)));
    server.create(&client, "/a", 0).unwrap();
    server.create(&client, &long, 0).unwrap();
    server.set(&client, "/a", &[1; 5_000]).unwrap();
    assert!(server.core.stats().bytes > empty + 15_000);
    server.delete(&client, &long).unwrap();
    server.delete(&client, "/a").unwrap();
    assert_eq!(server.core.stats().bytes, empty);
}
