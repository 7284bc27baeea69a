//! Fetching and acknowledging in share groups (KIP-932). `access` has the checks of all their handlers, and `session` what these two have in common.

pub mod access;
pub mod session;
pub(super) mod share_acknowledge;
pub(super) mod share_fetch;
