//! The authenticated identity of a client.
//!
//! When a broker forwards a request to the active controller, it appends the session as a trailer:
//!
//! ```text
//! forwarded := Kafka request | principal string | client address string | listener string | "tokens" or "" string | length u32 of the four | "SESS"
//! string    := length u16 | UTF-8
//! ```
//!
//! For a principal with aliases, the principal string is the last alias, the spelling that earlier releases
//! use, and all its names follow the listener's as `NUL length ":" name`. Those releases only log the
//! listener of such a request.
//!
//! Handlers ignore trailing bytes, so nodes of earlier releases accept such requests too. A client gains
//! nothing by forging a trailer: its broker appends the real one, and only the last one counts.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use coord::security::{Asker, Principal};
use storage::clock::MonotonicMs;

/// A client's principal, address and listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub principal: Principal,
    pub client_address: IpAddr,
    /// The name of the listener.
    pub listener: Arc<str>,
    /// Whether the client is a node of this cluster, which bypasses authorization.
    pub is_node: bool,
    /// Whether the client may create delegation tokens: it has authenticated, and not with a token.
    pub may_have_tokens: bool,
    /// The deadline for reauthentication (KIP-368).
    pub ends: Option<MonotonicMs>,
}

const MAGIC: &[u8; 4] = b"SESS";
const TOKENS: &str = "tokens";
/// Length and magic.
const TAIL_BYTES: usize = 8;

impl Session {
    /// The session of requests that a node of the cluster originates.
    pub fn of_node() -> Session {
        Session {
            principal: Principal::anonymous(),
            client_address: Ipv4Addr::UNSPECIFIED.into(),
            listener: broker_config::CLUSTER_LISTENER.into(),
            is_node: true,
            may_have_tokens: false,
            ends: None,
        }
    }

    /// The session of a console operator, which is unrestricted like a node's. Responses show the addresses
    /// of `listener`.
    pub fn of_operator(client_address: IpAddr, listener: Arc<str>) -> Session {
        Session { client_address, listener, ..Session::of_node() }
    }

    /// The principal and host that ACLs are matched against.
    pub fn asker(&self) -> Asker<'_> {
        Asker { principal: &self.principal, host: self.client_address }
    }

    /// Returns `request` with the session as its trailer. A node's session adds none.
    pub fn added_to(&self, request: &Bytes) -> Bytes {
        if self.is_node {
            return request.clone();
        }
        let address = self.client_address.to_string();
        let tokens = if self.may_have_tokens { TOKENS } else { "" };
        let mut listener = self.listener.to_string();
        let former = self.principal.aliases().last();
        if former.is_some() {
            listener.extend(self.principal.names().map(|name| format!("\0{}:{name}", name.len())));
        }
        let parts = [former.unwrap_or(&self.principal).as_str(), &address, &listener, tokens];
        let length: usize = parts.iter().map(|part| 2 + part.len()).sum();
        let mut all = BytesMut::with_capacity(request.len() + length + TAIL_BYTES);
        all.put_slice(request);
        for part in parts {
            let length = u16::try_from(part.len()).expect("name lengths are checked on input");
            all.put_u16(length);
            all.put_slice(part.as_bytes());
        }
        all.put_u32(length as u32);
        all.put_slice(MAGIC);
        all.freeze()
    }

    /// Splits a forwarded request into its session and the original request; `None` if it has no valid
    /// trailer.
    pub fn split_off(request: &Bytes) -> Option<(Session, Bytes)> {
        let rest = request.strip_suffix(MAGIC)?;
        let (rest, length) = rest.split_last_chunk::<4>()?;
        let end = rest.len().checked_sub(u32::from_be_bytes(*length) as usize)?;
        let mut fields = &rest[end..];
        let mut next = || {
            let (length, rest) = fields.split_first_chunk::<2>()?;
            let (text, rest) = rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
            fields = rest;
            std::str::from_utf8(text).ok()
        };
        let (principal, client_address) = (Principal::parse(next()?)?, next()?.parse().ok()?);
        let listener = next()?;
        let (listener, names) = listener.split_at(listener.find('\0').unwrap_or(listener.len()));
        let session = Session {
            principal: Principal::user_with_aliases(split_names(names)).unwrap_or(principal),
            client_address,
            listener: listener.into(),
            is_node: false,
            may_have_tokens: next()? == TOKENS,
            ends: None,
        };
        fields.is_empty().then(|| (session, request.slice(..end)))
    }
}

fn split_names(mut rest: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        let (length, after) = rest.strip_prefix('\0')?.split_once(':')?;
        let (name, after) = after.split_at_checked(length.parse().ok()?)?;
        rest = after;
        Some(name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_travels_behind_a_request_and_only_the_last_one_counts() {
        let session = |name: &str| Session {
            principal: Principal::user(name),
            client_address: "10.0.0.7".parse().unwrap(),
            listener: "EXTERNAL".into(),
            is_node: false,
            may_have_tokens: name == "admin",
            ends: None,
        };
        let forged = session("admin").added_to(&Bytes::from_static(b"request"));
        let passed_on = session("mallory").added_to(&forged);
        let (found, request) = Session::split_off(&passed_on).unwrap();
        assert_eq!((found, request), (session("mallory"), forged));
        for end in 0..passed_on.len() {
            let cut = passed_on.slice(..end);
            assert!(Session::split_off(&cut).is_none_or(|(found, _)| found == session("admin")));
        }
        assert_eq!(Session::split_off(&Bytes::from_static(b"\xff\xff\xff\xffSESS")), None);
        assert_eq!(Session::split_off(&Session::of_node().added_to(&Bytes::from_static(b"request"))), None);
    }
}
