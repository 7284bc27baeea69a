//! Tests of the session lifecycle, node expiry and the ordering of responses.

use protocol::zookeeper::{Acl, ConnectRequest, ErrorCode, Op, OpCode, Request};

use super::harness::{Server, create};

fn request(session_id: i64, password: &[u8]) -> ConnectRequest<'_> {
    ConnectRequest { last_zxid_seen: 0, timeout_ms: 10_000, session_id, password, read_only: None }
}

#[test]
fn pings_keep_a_session_alive_and_an_idle_one_expires_with_its_nodes() {
    let mut server = Server::new();
    let (idle, alive) = (server.connect(), server.connect());
    for path in ["/a", "/b"] {
        server.create(&idle, path, 1).unwrap();
    }
    for _ in 0..10 {
        server.advance(3_000);
        server.call(&alive, &Request::Ping, |_| ()).unwrap();
    }
    assert!(!server.exists(&alive, "/a", false) && !server.exists(&alive, "/b", false));
    assert_eq!(server.closed, [idle.connection]);
    let (connection, response) = server.connect_with(&request(idle.session, &idle.password));
    let response = response.unwrap();
    assert_eq!((response.session, response.timeout_ms, response.password), (0, 0, vec![0; 16]));
    assert!(server.closed.contains(&connection));
}

#[test]
fn a_session_resumes_on_a_new_connection_only_with_its_password() {
    let mut server = Server::new();
    let first = server.connect();
    server.create(&first, "/e", 1).unwrap();
    let impostor = server.connect_with(&request(first.session, &[1; 16])).1.unwrap();
    assert_eq!(impostor.session, 0);
    assert!(!server.closed.contains(&first.connection), "a wrong password does not disconnect the owner");
    let second = server.reconnect(&first);
    assert_eq!(second.session, first.session);
    assert!(server.closed.contains(&first.connection));
    // A late request on the previous connection is ignored.
    server.send(&first, 9, &Request::Op(Op::Delete { path: "/e", version: -1 }));
    assert!(server.exists(&second, "/e", false));
    server.core.on_disconnected(second.connection);
    server.advance(9_000);
    let third = server.reconnect(&second);
    server.advance(9_000);
    assert!(server.exists(&third, "/e", false));
}

#[test]
fn timeouts_are_between_two_and_twenty_ticks() {
    let mut server = Server::new();
    for (requested, granted) in [(1, 4_000), (10_000, 10_000), (i32::MAX, 40_000), (-1, 4_000)] {
        let request = ConnectRequest { timeout_ms: requested, ..request(0, &[]) };
        assert_eq!(server.connect_with(&request).1.unwrap().timeout_ms, granted);
    }
}

#[test]
fn a_client_that_has_seen_a_later_zxid_is_disconnected() {
    let mut server = Server::new();
    let request = ConnectRequest { last_zxid_seen: 1 << 40, ..request(0, &[]) };
    let (connection, response) = server.connect_with(&request);
    assert!(response.is_none());
    assert_eq!(server.closed, [connection]);
}

#[test]
fn a_restart_renews_sessions_and_keeps_their_passwords() {
    let mut server = Server::new();
    let client = server.connect();
    server.create(&client, "/e", 1).unwrap();
    for compact in [false, true] {
        server.advance(9_000);
        server.restart(compact);
        server.advance(9_000);
        let resumed = server.reconnect(&client);
        assert_eq!(resumed.session, client.session);
        assert!(server.exists(&resumed, "/e", false));
    }
    server.restart(true);
    server.advance(11_000);
    let other = server.connect();
    assert!(!server.exists(&other, "/e", false));
}

#[test]
fn a_server_stall_expires_no_session() {
    let mut server = Server::new();
    let client = server.connect();
    server.create(&client, "/e", 1).unwrap();
    server.stall(60_000);
    server.advance(5_000);
    assert!(server.exists(&client, "/e", false));
}

#[test]
fn closing_a_session_gets_a_response_and_deletes_its_ephemeral_nodes() {
    let mut server = Server::new();
    let (client, other) = (server.connect(), server.connect());
    server.create(&client, "/e", 1).unwrap();
    server.call(&client, &Request::Close, |_| ()).unwrap();
    assert_eq!(server.closed, [client.connection]);
    assert!(!server.exists(&other, "/e", false));
}

#[test]
fn no_client_observes_an_uncommitted_change() {
    let mut server = Server::new();
    let (writer, reader) = (server.connect(), server.connect());
    server.create(&writer, "/old", 0).unwrap();
    server.auto_commit = false;
    server.send(&writer, 1, &Request::Op(create("/new", b"", 0)));
    assert!(server.receive(&writer).is_none());
    server.send(&reader, 1, &Request::Exists { path: "/new", watch: false });
    assert!(server.receive(&reader).is_none(), "the read depends on an uncommitted write");
    let same_client = &writer;
    server.send(same_client, 2, &Request::Ping);
    assert!(server.receive(same_client).is_none(), "responses keep their order");
    server.commit();
    assert_eq!(
        [server.receive(&writer), server.receive(&reader)].map(|response| response.unwrap().0.xid),
        [1, 1]
    );
    // A read does not wait for another client's unrelated write.
    server.send(&writer, 3, &Request::Op(create("/newer", b"", 0)));
    server.send(&reader, 4, &Request::GetData { path: "/old", watch: false });
    assert_eq!(server.receive(&reader).unwrap().0.xid, 4);
}

#[test]
fn a_rejected_append_changes_nothing_and_the_client_can_reconnect() {
    let mut server = Server::new();
    let client = server.connect();
    server.rejects_appends = true;
    server.send(&client, 1, &Request::Op(create("/a", b"", 0)));
    assert!(server.receive(&client).is_none());
    assert_eq!(server.closed, [client.connection]);
    server.advance(20_000);
    server.rejects_appends = false;
    let resumed = server.reconnect(&client);
    assert_eq!(resumed.session, client.session, "expiry also needs an append");
    assert!(!server.exists(&resumed, "/a", false));
}

#[test]
fn container_and_ttl_nodes_expire() {
    let mut server = Server::new();
    let client = server.connect();
    let mut create = |path: &'static str, flags, ttl_ms: Option<i64>| {
        let kind = if ttl_ms.is_some() { OpCode::CREATE_TTL } else { OpCode::CREATE_CONTAINER };
        let op = Op::Create { kind, path, data: None, acl: vec![Acl::OPEN], flags, ttl_ms };
        server.call(&client, &Request::Op(op), |_| ())
    };
    assert_eq!(create("/bad", 5, Some(0)), Err(ErrorCode::BAD_ARGUMENTS));
    create("/never-used", 4, None).unwrap();
    create("/used", 4, None).unwrap();
    create("/used/child", 4, None).unwrap();
    create("/short", 5, Some(30_000)).unwrap();
    create("/long", 5, Some(1_000_000)).unwrap();
    server.delete(&client, "/used/child").unwrap();
    server.clock_ahead_ms = 10_000_000;
    server.advance(125_000);
    let other = server.connect();
    let remaining =
        ["/never-used", "/used", "/short", "/long"].map(|path| server.exists(&other, path, false));
    assert_eq!(remaining, [true, false, false, true]);
}

#[test]
fn every_write_waits_for_a_commit_and_response_zxids_never_decrease() {
    let mut server = Server::new();
    server.is_replicated = true;
    let client = server.connect();
    server.auto_commit = false;
    let multi = Request::Multi(vec![create("/a", b"", 0), create("/b", b"", 0)]);
    // The second and third writes are rejected.
    for write in [&multi, &multi, &Request::Op(create("/a", b"", 0))] {
        server.send(&client, 1, write);
        server.send(&client, 2, &Request::Ping);
        assert!(server.receive(&client).is_none(), "{write:?}");
        server.commit();
        let [written, pinged] = [(); 2].map(|()| server.receive(&client).unwrap().0.zxid);
        assert!(pinged >= written, "{write:?}");
    }
}

#[test]
fn no_request_overtakes_one_that_could_not_be_appended() {
    let mut server = Server::new();
    let (client, other) = (server.connect(), server.connect());
    server.auto_commit = false;
    for (path, rejects) in [("/first", false), ("/second", true), ("/third", false)] {
        server.rejects_appends = rejects;
        server.send(&client, 1, &Request::Op(create(path, b"", 0)));
    }
    server.auto_commit = true;
    let found = ["/first", "/second", "/third"].map(|path| server.exists(&other, path, false));
    assert_eq!(found, [true, false, false]);
}

#[test]
fn a_session_whose_nodes_exceed_a_batch_closes_in_steps_and_cannot_resume() {
    let mut server = Server::new();
    let client = server.connect();
    for _ in 0..20 {
        server.create(&client, &format!("/{}", "n".repeat(400_000)), 3).unwrap();
    }
    server.call(&client, &Request::Close, |_| ()).unwrap();
    assert!((10..20).contains(&server.core.stats().ephemeral));
    server.restart(true);
    assert_eq!(server.reconnect(&client).session, 0);
    server.advance(1);
    let remaining = server.core.stats();
    assert_eq!((remaining.sessions, remaining.ephemeral), (0, 0));
}

#[test]
fn set_watches_waits_until_the_state_that_it_read_is_committed() {
    let mut server = Server::new();
    let (writer, watcher) = (server.connect(), server.connect());
    server.create(&writer, "/a", 0).unwrap();
    server.auto_commit = false;
    server.send(&writer, 1, &Request::Op(Op::Delete { path: "/a", version: -1 }));
    let paths = [vec![], vec!["/a"], vec![], vec![], vec![]];
    server.send(&watcher, 2, &Request::SetWatches { relative_zxid: 0, paths });
    assert!(server.receive(&watcher).is_none());
    server.commit();
    assert_eq!(server.receive(&watcher).unwrap().0.xid, 2);
}

#[test]
fn the_session_timeout_starts_when_the_connect_response_is_sent() {
    let mut server = Server::new();
    server.auto_commit = false;
    assert!(server.connect_with(&request(0, &[])).1.is_none());
    server.advance(29_000);
    server.commit();
    server.advance(9_999);
    assert_eq!((server.core.stats().sessions, server.closed.len()), (1, 0));
    server.advance(1);
    assert_eq!(server.core.stats().sessions, 0);
}

#[test]
fn a_session_resumes_only_on_a_leader_that_can_commit() {
    let mut server = Server::new();
    let client = server.connect();
    (server.is_replicated, server.auto_commit) = (true, false);
    assert!(server.connect_with(&request(client.session, &client.password)).1.is_none());
    server.auto_commit = true;
    assert_eq!(server.reconnect(&client).session, client.session);
}
