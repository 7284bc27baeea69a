//! Certificates, tokens and SCRAM credentials identify the right principal.
