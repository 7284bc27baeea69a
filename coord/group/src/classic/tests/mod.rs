//! The classic protocol, request by request.

mod clocks;
mod join;
mod leave;
mod limits;
mod rebalance;
mod static_members;
mod sync;

use protocol::ErrorCode;

use crate::harness::{GROUP, Harness, Join, subscription};

/// The code of an answer.
fn code(error_code: i16) -> ErrorCode {
    ErrorCode(error_code)
}
