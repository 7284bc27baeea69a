//! `brokerctl user`, `acl` and `quota`: authentication, authorization and client quotas.

pub(crate) mod acl;
pub(crate) mod quota;
pub(crate) mod user;
