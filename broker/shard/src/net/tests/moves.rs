//! Tests of connections that move between shards under load. The response to a shard call names the
//! connection's current shard.

use super::*;
use crate::net::affinity::WINDOW_CALLS;

const BUDGET_BYTES: u64 = 64 << 20;

fn start() -> TestServer {
    TestServer::start_shards(SHARDS, BUDGET_BYTES, |limits| limits.idle_timeout = Duration::from_secs(600))
}

/// Builds a numbered request that calls `shard`.
fn shard_request(key: i16, shard: u8, number: u32) -> Vec<u8> {
    request(key, &[&[shard][..], &number.to_be_bytes()].concat())
}

/// Reads a response. Returns the shard that served it and the request's number.
fn read_shard_and_number(client: &mut TcpStream) -> (u8, u32) {
    let (_, body) = read_response(client);
    (body[0], u32::from_be_bytes([body[1], body[2], body[3], body[4]]))
}

/// Returns the connection's current shard.
fn shard_of(client: &mut TcpStream) -> u8 {
    client.write_all(&shard_request(SHARD_CALL, 0, 0)).expect("sent");
    read_shard_and_number(client).0
}

/// Sends requests for the other shard, one at a time, until the connection has moved. Returns its new shard.
fn force_move(client: &mut TcpStream) -> u8 {
    let initial_shard = shard_of(client);
    for number in 0..10_000 {
        client.write_all(&shard_request(SHARD_CALL, 1 - initial_shard, number)).expect("sent");
        let (shard, echoed_number) = read_shard_and_number(client);
        assert_eq!(echoed_number, number);
        if shard != initial_shard {
            return shard;
        }
    }
    panic!("the connection has not moved");
}

fn assert_clean_stop(server: TestServer) {
    let (budgets, open) = (server.budgets.clone(), server.broker_connections.clone());
    server.stop();
    assert!(budgets.iter().all(|budget| budget.used_bytes() == 0));
    assert_eq!(open.load(Ordering::Relaxed), 0, "every connection was added and removed exactly once");
}

#[test]
fn pipelined_responses_stay_in_order_across_a_move() {
    const REQUESTS: u32 = 20_000;
    let server = start();
    let mut client = server.connect();
    let initial_shard = shard_of(&mut client);
    let mut sender = client.try_clone().expect("cloned");
    // The client sends continuously, so the connection is never idle.
    let writer = std::thread::spawn(move || {
        for number in 0..REQUESTS {
            sender.write_all(&shard_request(DEFERRED_SHARD_CALL, 1 - initial_shard, number)).expect("sent");
        }
    });
    let responses: Vec<_> = (0..REQUESTS).map(|_| read_shard_and_number(&mut client)).collect();
    writer.join().expect("all requests are sent");
    assert!(responses.iter().map(|(_, number)| *number).eq(0..REQUESTS));
    let changes = responses.windows(2).filter(|pair| pair[0].0 != pair[1].0).count();
    assert_eq!(server.moves(), 1);
    assert_eq!((changes, responses.last().expect("many").0), (1, 1 - initial_shard), "exactly one move");
    assert_clean_stop(server);
}

#[test]
fn a_move_in_the_middle_of_a_frame_loses_no_bytes() {
    // Split within the length prefix, right after it, within a frame that is charged up front, and within one
    // that is charged incrementally.
    for (body_bytes, sent_before) in [(100, 2), (100, 4), (100, 60), (3_000_000, 5), (3_000_000, 1_200_000)] {
        let server = start();
        let mut client = server.connect();
        let initial_shard = shard_of(&mut client);
        // Together with the request of `shard_of`, these fill the first affinity window.
        for number in 1..64 {
            client.write_all(&shard_request(DEFERRED_SHARD_CALL, 1 - initial_shard, number)).expect("sent");
            assert_eq!(read_shard_and_number(&mut client), (initial_shard, number));
        }
        // Fill the second window, immediately followed by the partial frame.
        let body: Vec<u8> = (0..body_bytes).map(|n| (n % 251) as u8).collect();
        let frame = request(ECHO, &body);
        let (before, after) = frame.split_at(sent_before);
        let window: Vec<u8> = (0..100)
            .flat_map(|number| shard_request(DEFERRED_SHARD_CALL, 1 - initial_shard, number))
            .collect();
        client.write_all(&[&window[..], before].concat()).expect("sent");
        assert!((0..100).all(|number| read_shard_and_number(&mut client).1 == number));
        wait_until(|| server.moves() == 1);
        client.write_all(after).expect("sent");
        assert!(read_response(&mut client) == (ECHO, body), "{body_bytes} bytes split at {sent_before}");
        assert_eq!(shard_of(&mut client), 1 - initial_shard);
        assert_clean_stop(server);
    }
}

#[test]
fn many_connections_move_concurrently_and_keep_working() {
    const CONNECTIONS: usize = 200;
    let server = start();
    let mut clients: Vec<_> = (0..CONNECTIONS).map(|_| server.connect()).collect();
    let initial_shards: Vec<u8> = clients.iter_mut().map(shard_of).collect();
    for number in 0..150 {
        for (client, initial_shard) in clients.iter_mut().zip(&initial_shards) {
            client.write_all(&shard_request(SHARD_CALL, 1 - initial_shard, number)).expect("sent");
        }
        for client in &mut clients {
            assert_eq!(read_shard_and_number(client).1, number);
        }
    }
    for (client, initial_shard) in clients.iter_mut().zip(&initial_shards) {
        assert_eq!(shard_of(client), 1 - initial_shard);
    }
    assert_eq!(server.broker_connections.load(Ordering::Relaxed), CONNECTIONS);
    drop(clients);
    assert_clean_stop(server);
}

#[test]
fn a_connection_that_has_just_moved_does_not_move_back() {
    let server = start();
    let mut client = server.connect();
    let new_shard = force_move(&mut client);
    for number in 0..1000 {
        client.write_all(&shard_request(SHARD_CALL, 1 - new_shard, number)).expect("sent");
        assert_eq!(read_shard_and_number(&mut client), (new_shard, number));
    }
    assert_clean_stop(server);
}

#[test]
fn a_delayed_request_pins_its_connection_until_it_completes() {
    let server = start();
    let mut client = server.connect();
    let initial_shard = shard_of(&mut client);
    client.write_all(&request(HELD, &[9; 5])).expect("sent");
    for number in 0..200 {
        client.write_all(&shard_request(SHARD_CALL, 1 - initial_shard, number)).expect("sent");
    }
    client.write_all(&request(RELEASE, &[])).expect("sent");
    assert_eq!(read_response(&mut client), (HELD, vec![9; 5]));
    // The connection keeps reading behind a request that may wait for long, so the release was received.
    assert!((0..200).all(|number| read_shard_and_number(&mut client) == (initial_shard, number)));
    assert_eq!(read_response(&mut client).0, RELEASE);
    assert_clean_stop(server);
}

#[test]
fn a_connection_stays_on_its_shard_when_moves_are_disabled() {
    let server = TestServer::start_shards(SHARDS, BUDGET_BYTES, |limits| limits.moves_enabled = false);
    let mut client = server.connect();
    let initial_shard = shard_of(&mut client);
    for number in 0..500 {
        client.write_all(&shard_request(SHARD_CALL, 1 - initial_shard, number)).expect("sent");
        assert_eq!(read_shard_and_number(&mut client), (initial_shard, number));
    }
    assert_clean_stop(server);
}

#[test]
fn a_throttled_connection_does_not_move() {
    let server = start();
    let [_throttled, (mut unthrottled, target)] = [THROTTLED_SHARD_CALL, SHARD_CALL].map(|last_key| {
        let mut client = server.connect();
        let target = 1 - shard_of(&mut client);
        // The last call completes the second window, which decides the move.
        for number in 2..=2 * WINDOW_CALLS {
            let key = if number == 2 * WINDOW_CALLS { last_key } else { SHARD_CALL };
            client.write_all(&shard_request(key, target, number)).expect("sent");
            assert_eq!(read_shard_and_number(&mut client), (1 - target, number));
        }
        (client, target)
    });
    assert_eq!(shard_of(&mut unthrottled), target);
    assert_eq!(server.moves(), 1);
    assert_clean_stop(server);
}
