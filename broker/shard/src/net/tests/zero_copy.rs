//! Tests of zero-copy sends. They are forced on over loopback, where the kernel copies anyway, but the same
//! rules apply to their buffers.

use broker_config::ZeroCopy;

use super::*;

fn start(mode: ZeroCopy, change_limits: impl FnOnce(&mut ConnectionLimits)) -> TestServer {
    TestServer::start(64 << 20, |limits| {
        limits.zero_copy = mode;
        change_limits(limits);
    })
}

fn read_coarse(client: &mut TcpStream) {
    let mut length_prefix = [0; 4];
    client.read_exact(&mut length_prefix).expect("a response");
    let mut response = vec![0; i32::from_be_bytes(length_prefix) as usize];
    assert_eq!(response.len(), COARSE_SEGMENTS * COARSE_SEGMENT_BYTES);
    client.read_exact(&mut response).expect("the whole response");
    for (n, segment) in response.chunks(COARSE_SEGMENT_BYTES).enumerate() {
        assert!(segment.iter().all(|byte| *byte == n as u8), "segment {n}");
    }
}

#[test]
fn responses_arrive_intact_and_their_memory_is_released_while_the_connection_is_open() {
    let server = start(ZeroCopy::Always, |_| {});
    let mut client = server.connect();
    client
        .write_all(&[request(COARSE, b""), request(ECHO, b"x"), request(COARSE, b"")].concat())
        .expect("sent");
    read_coarse(&mut client);
    assert_eq!(read_response(&mut client), (ECHO, b"x".to_vec()));
    read_coarse(&mut client);
    wait_until(|| server.budget.used_bytes() == 0);
    client.write_all(&request(ECHO, b"still served")).expect("sent");
    assert_eq!(read_response(&mut client).1, b"still served");
    assert!(server.zero_copy_sends() > 0);
    server.stop();
}

#[test]
fn a_client_that_never_reads_is_disconnected_and_the_kernel_releases_the_buffers() {
    let server = start(ZeroCopy::Always, |limits| limits.stall_timeout = Duration::from_millis(100));
    let mut client = server.connect();
    client.write_all(&request(COARSE, b"").repeat(20)).expect("sent");
    wait_until(|| server.zero_copy_sends() > 0);
    wait_until(|| server.budget.used_bytes() == 0);
    drop(client);
    server.stop();
}

#[test]
fn a_client_that_disconnects_during_a_response_leaks_no_memory() {
    let server = start(ZeroCopy::Always, |_| {});
    for _ in 0..20 {
        let mut client = server.connect();
        client.write_all(&request(COARSE, b"").repeat(3)).expect("sent");
        client.read_exact(&mut [0; 100_000]).expect("the beginning");
    }
    wait_until(|| server.budget.used_bytes() == 0);
    server.stop();
}

#[test]
fn shutdown_aborts_a_client_that_does_not_read_and_releases_its_memory() {
    let server = start(ZeroCopy::Always, |_| {});
    let mut client = server.connect();
    client.write_all(&request(COARSE, b"").repeat(3)).expect("sent");
    wait_until(|| server.zero_copy_sends() > 0);
    server.stop_and_assert_budget_released();
    drop(client);
}

#[test]
fn zero_copy_is_off_on_loopback_unless_forced() {
    for mode in [ZeroCopy::Auto, ZeroCopy::Off] {
        let server = start(mode, |_| {});
        let mut client = server.connect();
        client.write_all(&request(COARSE, b"")).expect("sent");
        read_coarse(&mut client);
        assert_eq!(server.zero_copy_sends(), 0);
        server.stop();
    }
}
