//! A shard's event loop.
//!
//! - `event_loop`: runs the ready tasks, then polls the ring;
//! - `ring`, `timer`: the I/O operations and timers that tasks wait for; `epoll`: replaces io_uring where
//!   that is unavailable.

mod epoll;
pub(crate) mod event_loop;
pub(crate) mod ring;
pub(crate) mod timer;
