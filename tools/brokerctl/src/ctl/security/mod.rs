//! `brokerctl user`, `acl` and `quota`: authentication, authorization and client quotas.

pub mod acl;
pub mod quota;
pub mod user;
