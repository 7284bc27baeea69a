//! TLS between a socket and its frames: what comes in is opened before the frame reader sees it, what goes out is sealed before it is sent.
//!
//! A session is plain data, so it moves between shards with its connection.
//! Answers are sealed shortly before they are sent, a part at a time: that takes longer than sending them, and others want their turn.

mod session;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use rustls::server::UnbufferedServerConnection;
use rustls::{CertificateError, Error, InvalidMessage, ServerConfig};

use super::send::Outgoing;

use session::RECORD_CONTENT_BYTES;
pub use session::{Broken, Opened, Records, Session, Side, sealed_bytes};

/// So much is sealed ahead of what the socket has taken.
pub const SEAL_BYTES: usize = 64 * 1024;
/// The same while nobody else wants the core: a send costs the kernel something however short it is.
pub const SEAL_ALONE_BYTES: usize = 4 * SEAL_BYTES;

/// The session of a client's connection.
pub type Tls = Session<UnbufferedServerConnection>;

impl Tls {
    /// A session that begins with the client's next bytes.
    pub fn new(config: Arc<ServerConfig>) -> Result<Box<Tls>, Error> {
        Ok(Box::new(Session::of(UnbufferedServerConnection::new(config)?)))
    }
}

impl<S: Side> Session<S> {
    /// Takes at most [`SEAL_BYTES`] from the front of `answers`, and seals them.
    pub fn seal(&mut self, answers: &mut Outgoing) -> Option<Bytes> {
        let mut memory = Vec::new();
        let filled = self.seal_into(answers, SEAL_BYTES, &mut memory)?;
        memory.truncate(filled);
        Some(Bytes::from(memory))
    }

    /// Takes at most `most` bytes from the front of `answers`, and writes their records to the front of `memory`; says how long these are.
    pub fn seal_into(&mut self, answers: &mut Outgoing, most: usize, memory: &mut Vec<u8>) -> Option<usize> {
        let mut left = answers.bytes().min(most);
        let mut records = Records { memory, filled: 0 };
        let mut gathered = Vec::new();
        while left > 0 {
            let length = left.min(RECORD_CONTENT_BYTES);
            let first = answers.front().expect("so many bytes are left");
            if first.len() >= length {
                self.encrypt(&first[..length], &mut records)?;
                answers.advance(length);
            } else {
                // Each record costs 22 bytes and a start: small answers share one.
                gathered.clear();
                while gathered.len() < length {
                    let next = answers.front().expect("so many bytes are left");
                    let part = next.len().min(length - gathered.len());
                    gathered.extend_from_slice(&next[..part]);
                    answers.advance(part);
                }
                self.encrypt(&gathered, &mut records)?;
            }
            left -= length;
        }
        Some(records.filled)
    }
}

impl Broken {
    /// What is wrong, for the log.
    pub fn reason(&self) -> String {
        explained(&self.error)
    }

    /// Whether it is who the client is that is not accepted.
    pub fn is_about_certificate(&self) -> bool {
        matches!(self.error, Error::NoCertificatesPresented | Error::InvalidCertificate(_))
    }
}

/// The error in words that say what to do.
fn explained(error: &Error) -> String {
    match error {
        Error::InvalidMessage(
            InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion,
        ) => "this is no TLS, and the listener has TLS: the client needs security.protocol=SSL or SASL_SSL"
            .to_owned(),
        Error::AlertReceived(alert) => {
            format!("the client does not like this broker's certificate or TLS version ({alert:?})")
        }
        Error::NoCertificatesPresented => {
            "the client shows no certificate, and ssl.client.auth is required".to_owned()
        }
        Error::InvalidCertificate(problem) => {
            format!("the client's certificate is not accepted: {}", problem_of(problem))
        }
        other => format!("TLS: {other}"),
    }
}

/// What is wrong with a client's certificate.
fn problem_of(problem: &CertificateError) -> String {
    let words = match problem {
        CertificateError::UnknownIssuer => "no authority in ssl.truststore.location has signed it",
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "it has expired",
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "it is not valid yet; are the clocks right?"
        }
        CertificateError::Revoked => "it is in the list of revoked ones (ssl.crl.location)",
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "it is not for clients (extendedKeyUsage=clientAuth)"
        }
        other => {
            let problem = format!("{other:?}");
            let advice = if problem.contains("UnsupportedCertVersion") {
                "; it is of X.509 version 1: openssl x509 -req makes version 3 with -extfile"
            } else if problem.contains("CaUsedAsEndEntity") {
                "; it has CA:TRUE, so it is trusted only if it is itself in ssl.truststore.location"
            } else {
                ""
            };
            return problem + advice;
        }
    };
    words.to_owned()
}
