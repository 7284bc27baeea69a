//! Delegation tokens (KIP-48): passwords that last for days, which somebody who has logged in makes for the programs that work for him.

use std::collections::BTreeMap;

use super::Principal;

/// A token. What it is used with, its secret, follows from its id and the key that all brokers have, so it is not kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationToken {
    /// Its name, which is no secret.
    pub id: String,
    /// As whom one logs in with it.
    pub owner: Principal,
    /// Who has asked for it.
    pub requester: Principal,
    /// Who else may renew it.
    pub renewers: Vec<Principal>,
    /// When it was made, in milliseconds since the epoch, as all times here.
    pub issued_ms: i64,
    /// Until when it is good.
    pub expires_ms: i64,
    /// How far it can be renewed.
    pub ends_ms: i64,
}

impl DelegationToken {
    /// Whether somebody may renew it and end it.
    pub fn is_of(&self, principal: &Principal) -> bool {
        let mut named = [&self.owner, &self.requester].into_iter().chain(&self.renewers);
        named.any(|named| principal.is(named.as_str()) || named.is(principal.as_str()))
    }

    /// Whether nobody is let in by it any more.
    pub fn has_expired(&self, now_ms: i64) -> bool {
        self.expires_ms.min(self.ends_ms) < now_ms
    }
}

/// All tokens, by id.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tokens(BTreeMap<String, DelegationToken>);

impl Tokens {
    /// The token of this id.
    pub fn get(&self, id: &str) -> Option<&DelegationToken> {
        self.0.get(id)
    }

    /// All tokens.
    pub fn iter(&self) -> impl Iterator<Item = &DelegationToken> {
        self.0.values()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a token, or replaces the one of the same id.
    pub fn set(&mut self, token: DelegationToken) {
        self.0.insert(token.id.clone(), token);
    }

    /// Removes a token; false if there is none.
    pub fn remove(&mut self, id: &str) -> bool {
        self.0.remove(id).is_some()
    }
}
