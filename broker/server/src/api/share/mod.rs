//! Requests of share groups (KIP-932). `access` has the checks of all handlers, and `session` what fetching and acknowledging have in common.

mod access;
pub(crate) mod alter_share_group_offsets;
pub(crate) mod delete_share_group_offsets;
pub(crate) mod describe_share_group_offsets;
mod session;
pub(crate) mod share_acknowledge;
pub(crate) mod share_fetch;
pub(crate) mod share_group_describe;
pub(crate) mod share_group_heartbeat;
