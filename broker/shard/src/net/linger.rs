//! Closed connections with pending zero-copy sends ([`broker_transport::net::zero_copy`]).
//!
//! Their descriptors stay open, because the kernel reports completions in the socket's error queue. If the
//! client does not read its data within the stall timeout, the connection is aborted, and the kernel discards
//! the rest and releases the memory.

use std::rc::Rc;
use std::time::Duration;

use broker_runtime::TcpStream;
use broker_runtime::budget::Charge;
use broker_transport::net::socket;
use broker_transport::net::zero_copy::ZeroCopySends;

use super::table::Net;

const POLL_INTERVAL_MIN: Duration = Duration::from_millis(1);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// Keeps the socket and its buffers until all sends complete. `should_abort` aborts the connection without
/// waiting for the client.
pub(crate) fn linger(
    net: Rc<Net>,
    stream: TcpStream,
    zero_copy: ZeroCopySends,
    charge: Charge,
    should_abort: bool,
) {
    net.lingering.set(net.lingering.get() + 1);
    broker_runtime::spawn(async move {
        wait_for_kernel(&net, &stream, zero_copy, should_abort).await;
        drop(charge);
        net.lingering.set(net.lingering.get() - 1);
        net.notify_if_drained();
    });
}

async fn wait_for_kernel(
    net: &Net,
    stream: &TcpStream,
    mut zero_copy: ZeroCopySends,
    mut should_abort: bool,
) {
    let deadline_ms = net.now_ms() + net.limits.stall_timeout.as_millis() as u64;
    let mut interval = POLL_INTERVAL_MIN;
    let mut is_aborted = false;
    socket::shutdown(stream);
    loop {
        zero_copy.reap(stream, &net.zero_copy_counters);
        if zero_copy.is_idle() {
            return;
        }
        should_abort |= net.now_ms() > deadline_ms || net.is_force_closing();
        if should_abort && !is_aborted {
            socket::abort(stream);
            is_aborted = true;
            continue;
        }
        broker_runtime::sleep(interval).await;
        interval = (interval * 2).min(POLL_INTERVAL_MAX);
    }
}
