//! Validation of OAUTHBEARER tokens, without I/O.
//!
//! - `jwk`: JSON Web Key Sets and signature verification;
//! - `bearer`: JWT parsing and claim validation;
//! - `groups`: the claim that lists a user's groups;
//! - `json`: JSON without duplicate names.

pub mod bearer;
pub mod groups;
mod json;
pub mod jwk;
