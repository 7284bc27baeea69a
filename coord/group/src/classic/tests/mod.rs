//! Tests of the classic group protocol.

mod clocks;
mod join;
mod leave;
mod limits;
mod rebalance;
mod static_members;
mod sync;

use protocol::ErrorCode;

use crate::harness::{GROUP, Harness, Join, subscription};

fn code(error_code: i16) -> ErrorCode {
    ErrorCode(error_code)
}
