//! Short-lived internal sessions, with which the console accesses the tree. Each sends a batch of requests
//! and closes.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use broker_engine::znodes::front::Sink;
use broker_engine::znodes::home::Incoming;
use broker_runtime as runtime;
use futures::future::LocalBoxFuture;
use protocol::zookeeper::{ConnectRequest, LENGTH_BYTES, Request, Writer};
use storage::WakeSignal;

use super::connection::Upstream;
use super::locate;
use crate::shard::Shard;

/// The session timeout, and the time limit for connecting and for receiving the responses.
const PATIENCE: Duration = Duration::from_secs(10);

/// The response frames received so far.
#[derive(Default)]
struct Heard {
    bytes: RefCell<Vec<u8>>,
    is_over: Cell<bool>,
    more: WakeSignal,
}

/// A batch of encoded requests.
#[derive(Debug, Default)]
pub struct Requests {
    frames: Vec<u8>,
    count: i32,
}

impl Requests {
    /// Appends a request with the next xid.
    pub fn add(&mut self, request: &Request<'_>) {
        self.count += 1;
        let mut writer = Writer::frame();
        request.write(self.count, &mut writer);
        self.frames.extend(writer.into_frame());
    }
}

/// Runs the requests on behalf of the operator at `peer`, and returns one response per request, including its
/// header. Returns `None` if the tree is unreachable, or if it does not exist and `create_tree` is false.
pub fn ask<'a>(
    shard: &'a Rc<Shard>,
    peer: SocketAddr,
    mut requests: Requests,
    creates: bool,
) -> LocalBoxFuture<'a, Option<Vec<Vec<u8>>>> {
    Box::pin(async move {
        if !creates {
            locate::place(shard)?;
        }
        let upstream = Upstream::connect(shard, PATIENCE).await?;
        let heard = Rc::new(Heard::default());
        let id = shard.znodes.fronts.next_id(shard.id);
        let hearing = Rc::clone(&heard);
        let take = move |delivery: coord::znode::Delivery| {
            hearing.bytes.borrow_mut().extend(delivery.bytes);
            hearing.is_over.set(hearing.is_over.get() || delivery.is_end);
            hearing.more.wake();
        };
        shard.znodes.fronts.open(id, Sink::Relay(Rc::new(take)));
        upstream.tell(shard, id, Incoming::Connected(peer, None));
        let expected = requests.count as usize;
        requests.add(&Request::Close);
        let new = ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms: i32::try_from(PATIENCE.as_millis()).unwrap_or(i32::MAX),
            session_id: 0,
            password: &[],
            read_only: None,
        };
        let mut frames = Writer::frame();
        new.write(&mut frames);
        let mut frames = frames.into_frame();
        frames.extend(requests.frames);
        upstream.tell(shard, id, Incoming::Frames(frames.into()));
        let over = async {
            while !heard.is_over.get() {
                heard.more.wait().await;
            }
        };
        let is_over = runtime::timeout(PATIENCE, over).await.is_some();
        upstream.tell(shard, id, Incoming::Gone);
        shard.znodes.fronts.close(id);
        let bytes = heard.bytes.take();
        // Skip the connect response, and omit the response to the final close.
        let answers: Vec<Vec<u8>> = split(&bytes).skip(1).take(expected).map(<[u8]>::to_vec).collect();
        (is_over && answers.len() == expected).then_some(answers)
    })
}

fn split(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
        let (frame, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        bytes = rest;
        Some(frame)
    })
}
