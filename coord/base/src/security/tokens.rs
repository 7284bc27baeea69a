//! Delegation tokens (KIP-48): credentials with a lifetime of days, which an authenticated user creates for
//! its applications.

use std::collections::BTreeMap;

use super::Principal;

/// A delegation token. Its secret is not stored: it is derived from the id and a key that all brokers share.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationToken {
    /// The token id, which is not secret.
    pub id: String,
    /// The principal that the token authenticates as.
    pub owner: Principal,
    /// The principal that created the token.
    pub requester: Principal,
    /// Other principals that may renew the token.
    pub renewers: Vec<Principal>,
    /// The creation time. All times are in ms since the Unix epoch.
    pub issued_ms: i64,
    /// The current expiry time.
    pub expires_ms: i64,
    /// The time beyond which the token cannot be renewed.
    pub max_timestamp_ms: i64,
}

impl DelegationToken {
    /// Whether the principal may renew or expire the token: its owner, its requester or a renewer.
    pub fn is_owner_or_renewer(&self, principal: &Principal) -> bool {
        let mut allowed = [&self.owner, &self.requester].into_iter().chain(&self.renewers);
        allowed.any(|allowed| principal.is(allowed.as_str()) || allowed.is(principal.as_str()))
    }

    pub fn has_expired(&self, now_ms: i64) -> bool {
        self.expires_ms.min(self.max_timestamp_ms) < now_ms
    }
}

/// All tokens, by id.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tokens(BTreeMap<String, DelegationToken>);

impl Tokens {
    pub fn get(&self, id: &str) -> Option<&DelegationToken> {
        self.0.get(id)
    }

    pub fn iter(&self) -> impl Iterator<Item = &DelegationToken> {
        self.0.values()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Inserts or replaces a token.
    pub fn set(&mut self, token: DelegationToken) {
        self.0.insert(token.id.clone(), token);
    }

    /// Removes a token and returns whether it existed.
    pub fn remove(&mut self, id: &str) -> bool {
        self.0.remove(id).is_some()
    }
}
