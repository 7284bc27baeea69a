//! The handlers of this crate as boxed futures, so that they are compiled here.

use futures::future::LocalBoxFuture;

use super::call::{Call, boxed};
use crate::net::DispatchOutcome;

macro_rules! handlers {
    ($($subject:ident::$module:ident),* $(,)?) => {$(
        #[doc = concat!("The handler in `", stringify!($subject), "/", stringify!($module), ".rs`.")]
        pub fn $module(call: Call) -> LocalBoxFuture<'static, DispatchOutcome> {
            boxed(super::$subject::$module::handle(call))
        }
    )*};
}

handlers! {
    offsets::offset_commit,
    offsets::txn_offset_commit,
    records::copy_records,
    records::delete_records,
    records::describe_producers,
    records::fetch,
    records::list_offsets,
    records::offset_for_leader_epoch,
    records::produce,
    share::share_acknowledge,
    share::share_fetch,
    transactions::add_partitions_to_txn,
    transactions::end_txn,
}
