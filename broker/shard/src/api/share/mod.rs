//! Fetching and acknowledging in share groups (KIP-932). `access` has the checks of all share group handlers,
//! and `session` the code that ShareFetch and ShareAcknowledge share.

pub mod access;
pub mod session;
pub(super) mod share_acknowledge;
pub(super) mod share_fetch;
