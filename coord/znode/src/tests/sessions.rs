//! Tests of the session lifecycle, node expiry and the ordering of responses.

use protocol::zookeeper::{Acl, ConnectRequest, ErrorCode, Op, OpCode, Request};

use super::harness::{Server, create};

fn request(session_id: i64, password: &[u8]) -> ConnectRequest<'_> {
    ConnectRequest { last_zxid_seen: 0, timeout_ms: 10_000, session_id, password, read_only: None }
}

#[test]
fn a_session_that_is_heard_of_lasts_and_a_silent_one_ends_with_its_nodes() {
    let mut server = Server::new();
    let (quiet, alive) = (server.connect(), server.connect());
    for path in ["/a", "/b"] {
        server.create(&quiet, path, 1).unwrap();
    }
    for _ in 0..10 {
        server.pass(3_000);
        server.ask(&alive, &Request::Ping, |_| ()).unwrap();
    }
    assert!(!server.exists(&alive, "/a", false) && !server.exists(&alive, "/b", false));
    assert_eq!(server.closed, [quiet.connection]);
    let (connection, told) = server.connect_with(&request(quiet.session, &quiet.password));
    let told = told.unwrap();
    assert_eq!((told.session, told.timeout_ms, told.password), (0, 0, vec![0; 16]));
    assert!(server.closed.contains(&connection));
}

#[test]
fn a_session_goes_on_over_connections_and_only_with_its_password() {
    let mut server = Server::new();
    let first = server.connect();
    server.create(&first, "/e", 1).unwrap();
    let stranger = server.connect_with(&request(first.session, &[1; 16])).1.unwrap();
    assert_eq!(stranger.session, 0);
    assert!(!server.closed.contains(&first.connection), "a wrong password does not disconnect the owner");
    let second = server.reconnect(&first);
    assert_eq!(second.session, first.session);
    assert!(server.closed.contains(&first.connection));
    // A late request on the previous connection is ignored.
    server.send(&first, 9, &Request::Op(Op::Delete { path: "/e", version: -1 }));
    assert!(server.exists(&second, "/e", false));
    server.core.disconnected(second.connection);
    server.pass(9_000);
    let third = server.reconnect(&second);
    server.pass(9_000);
    assert!(server.exists(&third, "/e", false));
}

#[test]
fn timeouts_are_between_two_and_twenty_ticks() {
    let mut server = Server::new();
    for (asked, granted) in [(1, 4_000), (10_000, 10_000), (i32::MAX, 40_000), (-1, 4_000)] {
        let request = ConnectRequest { timeout_ms: asked, ..request(0, &[]) };
        assert_eq!(server.connect_with(&request).1.unwrap().timeout_ms, granted);
    }
}

#[test]
fn who_has_seen_a_later_tree_is_sent_away() {
    let mut server = Server::new();
    let request = ConnectRequest { last_zxid_seen: 1 << 40, ..request(0, &[]) };
    let (connection, told) = server.connect_with(&request);
    assert!(told.is_none());
    assert_eq!(server.closed, [connection]);
}

#[test]
fn after_a_restart_sessions_have_their_whole_timeout_and_keep_their_password() {
    let mut server = Server::new();
    let client = server.connect();
    server.create(&client, "/e", 1).unwrap();
    for compacts in [false, true] {
        server.pass(9_000);
        server.restart(compacts);
        server.pass(9_000);
        let again = server.reconnect(&client);
        assert_eq!(again.session, client.session);
        assert!(server.exists(&again, "/e", false));
    }
    server.restart(true);
    server.pass(11_000);
    let other = server.connect();
    assert!(!server.exists(&other, "/e", false));
}

#[test]
fn a_server_that_stood_still_ends_no_session() {
    let mut server = Server::new();
    let client = server.connect();
    server.create(&client, "/e", 1).unwrap();
    server.stand_still(60_000);
    server.pass(5_000);
    assert!(server.exists(&client, "/e", false));
}

#[test]
fn a_client_that_says_goodbye_hears_an_answer_and_its_nodes_are_gone() {
    let mut server = Server::new();
    let (client, other) = (server.connect(), server.connect());
    server.create(&client, "/e", 1).unwrap();
    server.ask(&client, &Request::Close, |_| ()).unwrap();
    assert_eq!(server.closed, [client.connection]);
    assert!(!server.exists(&other, "/e", false));
}

#[test]
fn nobody_hears_of_what_is_not_safe() {
    let mut server = Server::new();
    let (writer, reader) = (server.connect(), server.connect());
    server.create(&writer, "/old", 0).unwrap();
    server.commits = false;
    server.send(&writer, 1, &Request::Op(create("/new", b"", 0)));
    assert!(server.hear(&writer).is_none());
    server.send(&reader, 1, &Request::Exists { path: "/new", watch: false });
    assert!(server.hear(&reader).is_none(), "the read depends on an uncommitted write");
    let bystander = &writer;
    server.send(bystander, 2, &Request::Ping);
    assert!(server.hear(bystander).is_none(), "responses keep their order");
    server.commit();
    assert_eq!([server.hear(&writer), server.hear(&reader)].map(|told| told.unwrap().0.xid), [1, 1]);
    // A read does not wait for another client's unrelated write.
    server.send(&writer, 3, &Request::Op(create("/newer", b"", 0)));
    server.send(&reader, 4, &Request::GetData { path: "/old", watch: false });
    assert_eq!(server.hear(&reader).unwrap().0.xid, 4);
}

#[test]
fn what_cannot_be_appended_has_not_happened_and_its_client_comes_back() {
    let mut server = Server::new();
    let client = server.connect();
    server.refuses = true;
    server.send(&client, 1, &Request::Op(create("/a", b"", 0)));
    assert!(server.hear(&client).is_none());
    assert_eq!(server.closed, [client.connection]);
    server.pass(20_000);
    server.refuses = false;
    let again = server.reconnect(&client);
    assert_eq!(again.session, client.session, "expiry also needs an append");
    assert!(!server.exists(&again, "/a", false));
}

#[test]
fn containers_and_nodes_with_a_time_to_live_go_by_themselves() {
    let mut server = Server::new();
    let client = server.connect();
    let mut create = |path: &'static str, flags, ttl_ms: Option<i64>| {
        let kind = if ttl_ms.is_some() { OpCode::CREATE_TTL } else { OpCode::CREATE_CONTAINER };
        let op = Op::Create { kind, path, data: None, acl: vec![Acl::OPEN], flags, ttl_ms };
        server.ask(&client, &Request::Op(op), |_| ())
    };
    assert_eq!(create("/bad", 5, Some(0)), Err(ErrorCode::BAD_ARGUMENTS));
    create("/never-used", 4, None).unwrap();
    create("/used", 4, None).unwrap();
    create("/used/child", 4, None).unwrap();
    create("/short", 5, Some(30_000)).unwrap();
    create("/long", 5, Some(1_000_000)).unwrap();
    server.delete(&client, "/used/child").unwrap();
    server.clock_ahead_ms = 10_000_000;
    server.pass(125_000);
    let other = server.connect();
    let left = ["/never-used", "/used", "/short", "/long"].map(|path| server.exists(&other, path, false));
    assert_eq!(left, [true, false, false, true]);
}

#[test]
fn every_write_waits_for_a_commit_and_no_answer_has_an_earlier_zxid_than_the_last() {
    let mut server = Server::new();
    server.is_replicated = true;
    let client = server.connect();
    server.commits = false;
    let multi = Request::Multi(vec![create("/a", b"", 0), create("/b", b"", 0)]);
    // The second and third writes are rejected.
    for write in [&multi, &multi, &Request::Op(create("/a", b"", 0))] {
        server.send(&client, 1, write);
        server.send(&client, 2, &Request::Ping);
        assert!(server.hear(&client).is_none(), "{write:?}");
        server.commit();
        let [written, pinged] = [(); 2].map(|()| server.hear(&client).unwrap().0.zxid);
        assert!(pinged >= written, "{write:?}");
    }
}

#[test]
fn no_request_overtakes_one_that_could_not_be_appended() {
    let mut server = Server::new();
    let (client, other) = (server.connect(), server.connect());
    server.commits = false;
    for (path, refuses) in [("/first", false), ("/second", true), ("/third", false)] {
        server.refuses = refuses;
        server.send(&client, 1, &Request::Op(create(path, b"", 0)));
    }
    server.commits = true;
    let found = ["/first", "/second", "/third"].map(|path| server.exists(&other, path, false));
    assert_eq!(found, [true, false, false]);
}

#[test]
fn a_session_whose_nodes_fit_in_no_batch_ends_in_parts_and_does_not_come_back() {
    let mut server = Server::new();
    let client = server.connect();
    for _ in 0..100 {
        server.create(&client, &format!("/{}", "n".repeat(100_000)), 3).unwrap();
    }
    server.ask(&client, &Request::Close, |_| ()).unwrap();
    assert!((50..100).contains(&server.core.figures().ephemeral));
    server.restart(true);
    assert_eq!(server.reconnect(&client).session, 0);
    server.pass(1);
    let left = server.core.figures();
    assert_eq!((left.sessions, left.ephemeral), (0, 0));
}

#[test]
fn watches_of_a_former_connection_are_confirmed_when_what_they_were_compared_with_is_safe() {
    let mut server = Server::new();
    let (writer, watcher) = (server.connect(), server.connect());
    server.create(&writer, "/a", 0).unwrap();
    server.commits = false;
    server.send(&writer, 1, &Request::Op(Op::Delete { path: "/a", version: -1 }));
    let paths = [vec![], vec!["/a"], vec![], vec![], vec![]];
    server.send(&watcher, 2, &Request::SetWatches { relative_zxid: 0, paths });
    assert!(server.hear(&watcher).is_none());
    server.commit();
    assert_eq!(server.hear(&watcher).unwrap().0.xid, 2);
}

#[test]
fn the_time_of_a_session_begins_when_its_client_has_the_answer() {
    let mut server = Server::new();
    server.commits = false;
    assert!(server.connect_with(&request(0, &[])).1.is_none());
    server.pass(29_000);
    server.commit();
    server.pass(9_999);
    assert_eq!((server.core.figures().sessions, server.closed.len()), (1, 0));
    server.pass(1);
    assert_eq!(server.core.figures().sessions, 0);
}

#[test]
fn a_session_goes_on_only_at_a_leader_that_can_commit() {
    let mut server = Server::new();
    let client = server.connect();
    (server.is_replicated, server.commits) = (true, false);
    assert!(server.connect_with(&request(client.session, &client.password)).1.is_none());
    server.commits = true;
    assert_eq!(server.reconnect(&client).session, client.session);
}
