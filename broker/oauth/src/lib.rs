//! Validation of OAUTHBEARER tokens, without I/O.
//!
//! - `jwk`: JSON Web Key Sets and signature verification;
//! - `bearer`: JWT parsing and claim validation.

pub mod bearer;
pub mod jwk;
