//! Validation of OAUTHBEARER tokens, without I/O.
//!
//! - `jwk`: JSON Web Key Sets and signature verification;
//! - `bearer`: JWT parsing and claim validation;
//! - `json`: JSON without duplicate names.

pub mod bearer;
mod json;
pub mod jwk;
