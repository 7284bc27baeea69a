//! The authenticated identity of a client.
//!
//! When a broker forwards a request to the active controller, it appends the session as a trailer:
//!
//! ```text
//! forwarded := Kafka request | principal string | client address string | listener string
//!              | "tokens" or "" string | length u32 of the four | "SESS"
//! string    := length u16 | UTF-8
//! ```
//!
//! For a principal with aliases, the principal string is the last alias, which is the spelling that earlier
//! releases use. Each of the principal's names is then appended to the listener string as
//! `NUL length ":" name`. Each of its groups follows as `NUL "g" length ":" name`. Earlier releases stop
//! reading names there, or use the listener string only for logging.
//!
//! Handlers ignore trailing bytes, so nodes of earlier releases accept such requests too. A client gains
//! nothing by forging a trailer: its broker appends the real one, and only the last one counts.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use coord::security::{Principal, Requester, name_list};
use protocol::cursor::SliceCursor;
use storage::clock::MonotonicMs;

/// A client's principal, address and listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Session {
    pub principal: Principal,
    pub client_address: IpAddr,
    /// The name of the listener.
    pub listener: Arc<str>,
    /// Whether the client is a node of this cluster or a console operator. Both bypass authorization and
    /// quotas.
    pub is_privileged: bool,
    /// Whether the client may create delegation tokens: it has authenticated on a Kafka listener, and
    /// neither with a delegation token nor with an OAuth token that may have groups.
    pub may_create_tokens: bool,
    /// The deadline for reauthentication (KIP-368).
    pub expires_at: Option<MonotonicMs>,
}

const MAGIC: &[u8; 4] = b"SESS";
const TOKENS: &str = "tokens";
const NAME_MARKER: &str = "\0";
const GROUP_MARKER: &str = "\0g";
/// The size of the trailer's length and magic fields.
const FOOTER_BYTES: usize = 8;

impl Session {
    /// The session of requests that a node of the cluster originates.
    pub fn for_node() -> Session {
        Session {
            principal: Principal::anonymous(),
            client_address: Ipv4Addr::UNSPECIFIED.into(),
            listener: broker_config::CLUSTER_LISTENER.into(),
            is_privileged: true,
            may_create_tokens: false,
            expires_at: None,
        }
    }

    /// The session of a console operator, which is unrestricted like a node's. Responses show the addresses
    /// of `listener`.
    pub fn for_operator(client_address: IpAddr, listener: Arc<str>) -> Session {
        Session { client_address, listener, ..Session::for_node() }
    }

    /// Whether this is the session of a node's own requests.
    pub fn is_node(&self) -> bool {
        self.is_privileged && *self.listener == *broker_config::CLUSTER_LISTENER
    }

    /// The principal and host that ACLs are matched against.
    pub fn requester(&self) -> Requester<'_> {
        Requester { principal: &self.principal, host: self.client_address }
    }

    /// Returns `request` with the session as its trailer. A node's or operator's session adds none.
    pub fn append_to(&self, request: &Bytes) -> Bytes {
        if self.is_privileged {
            return request.clone();
        }
        let address = self.client_address.to_string();
        let tokens = if self.may_create_tokens { TOKENS } else { "" };
        let mut listener = self.listener.to_string();
        let legacy_alias = self.principal.aliases().last();
        if legacy_alias.is_some() {
            listener += &name_list::encode(NAME_MARKER, self.principal.names());
        }
        listener += &name_list::encode(GROUP_MARKER, self.principal.groups());
        let parts = [legacy_alias.unwrap_or(&self.principal).as_str(), &address, &listener, tokens];
        let length: usize = parts.iter().map(|part| 2 + part.len()).sum();
        let mut buffer = BytesMut::with_capacity(request.len() + length + FOOTER_BYTES);
        buffer.put_slice(request);
        for part in parts {
            let length = u16::try_from(part.len()).expect("name lengths are checked on input");
            buffer.put_u16(length);
            buffer.put_slice(part.as_bytes());
        }
        buffer.put_u32(length as u32);
        buffer.put_slice(MAGIC);
        buffer.freeze()
    }

    /// Splits a forwarded request into its session and the original request; `None` if it has no valid
    /// trailer.
    pub fn split_off(request: &Bytes) -> Option<(Session, Bytes)> {
        let rest = request.strip_suffix(MAGIC)?;
        let (rest, length) = rest.split_last_chunk::<4>()?;
        let end = rest.len().checked_sub(u32::from_be_bytes(*length) as usize)?;
        let mut fields = &rest[end..];
        let mut next = || {
            let length = fields.try_get_u16().ok()?;
            std::str::from_utf8(fields.try_get_slice(length.into()).ok()?).ok()
        };
        let (principal, client_address) = (Principal::parse(next()?)?, next()?.parse().ok()?);
        let listener = next()?;
        let (listener, mut lists) = listener.split_at(listener.find('\0').unwrap_or(listener.len()));
        let user =
            Principal::user_with_aliases(name_list::take(NAME_MARKER, &mut lists)).unwrap_or(principal);
        let session = Session {
            principal: user.with_groups(name_list::take(GROUP_MARKER, &mut lists)),
            client_address,
            listener: listener.into(),
            is_privileged: false,
            may_create_tokens: next()? == TOKENS,
            expires_at: None,
        };
        fields.is_empty().then(|| (session, request.slice(..end)))
    }
}

#[cfg(test)]
mod tests {
    use broker_oauth::groups::{GROUPS_BYTES_MAX, GROUPS_MAX};

    use super::*;

    #[test]
    fn a_session_round_trips_as_a_trailer_and_only_the_last_trailer_counts() {
        let session = |name: &str| Session {
            principal: Principal::user(name),
            client_address: "10.0.0.7".parse().unwrap(),
            listener: "EXTERNAL".into(),
            is_privileged: false,
            may_create_tokens: name == "admin",
            expires_at: None,
        };
        let forged = session("admin").append_to(&Bytes::from_static(b"request"));
        let forwarded = session("mallory").append_to(&forged);
        let (decoded, request) = Session::split_off(&forwarded).unwrap();
        assert_eq!((decoded, request), (session("mallory"), forged));
        for end in 0..forwarded.len() {
            let truncated = forwarded.slice(..end);
            assert!(Session::split_off(&truncated).is_none_or(|(decoded, _)| decoded == session("admin")));
        }
        assert_eq!(Session::split_off(&Bytes::from_static(b"\xff\xff\xff\xffSESS")), None);
        assert_eq!(Session::split_off(&Session::for_node().append_to(&Bytes::from_static(b"request"))), None);
    }

    #[test]
    fn groups_round_trip_up_to_their_limits_and_no_name_forges_one() {
        let forged = "a\0g6:admins";
        let width = GROUPS_BYTES_MAX.div_ceil(GROUPS_MAX);
        for principal in [
            Principal::user(forged),
            Principal::user_with_aliases([forged, "b"]).unwrap(),
            Principal::user_with_aliases(["a", forged]).unwrap().with_groups(["team"]),
            Principal::user("a").with_groups([forged, "\x005:admin", "é"]),
            Principal::user(&"a".repeat(32_000)).with_groups((0..GROUPS_MAX).map(|n| format!("{n:width$}"))),
        ] {
            let session = Session { principal, is_privileged: false, ..Session::for_node() };
            let forwarded = session.append_to(&Bytes::new());
            assert_eq!(Session::split_off(&forwarded), Some((session, Bytes::new())));
        }
    }

    #[test]
    fn groups_add_no_field_that_earlier_releases_would_reject() {
        let principal = Principal::user("a").with_groups(["team"]);
        let session = Session { principal, is_privileged: false, ..Session::for_node() };
        let expected = b"\0\x06User:a\0\x070.0.0.0\0\x0fCLUSTER\0g4:team\0\0\0\0\0\x24SESS";
        assert_eq!(session.append_to(&Bytes::new()), expected[..]);
    }
}
