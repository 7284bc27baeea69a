//! SCRAM credentials and the users file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use protocol::sasl::scram::{ITERATIONS_MAX, ITERATIONS_MIN, Mechanism, ServerKeys, from_base64, to_base64};

/// A user's credential for one mechanism. The password cannot be recovered from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// Chosen by the tool that created the credential. A user's credentials may share a salt.
    pub salt: Vec<u8>,
    /// The iteration count, which determines the cost of a password guess.
    pub iterations: u32,
    /// The keys that verify the client's proof.
    pub keys: ServerKeys,
}

/// One line of a users file: `MECHANISM ITERATIONS SALT STORED_KEY SERVER_KEY USER`, with bytes in base64.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserLine {
    pub user: String,
    pub mechanism: Mechanism,
    pub credential: ScramCredential,
}

impl fmt::Display for UserLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UserLine { user, mechanism, credential: ScramCredential { salt, iterations, keys } } = self;
        let [salt, stored, server] = [salt, &keys.stored_key, &keys.server_key].map(|bytes| to_base64(bytes));
        write!(f, "{} {iterations} {salt} {stored} {server} {user}", mechanism.name())
    }
}

/// The 1-based number of an invalid line in a users file. The line's content may be a password, and is
/// omitted.
#[derive(Debug, thiserror::Error)]
#[error("line {line} is not a valid credential; generate one with `brokerctl user hash`")]
pub struct InvalidUserLine {
    pub line: usize,
}

impl UserLine {
    /// Parses a users file, skipping empty lines and lines that start with `#`.
    ///
    /// # Errors
    /// A line is invalid. The message has the line number but none of the line's content.
    pub fn parse_all(text: &str) -> Result<Vec<UserLine>, InvalidUserLine> {
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let lines = text.lines().map(str::trim).enumerate();
        lines
            .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
            .map(|(index, line)| Self::parse(line).ok_or(InvalidUserLine { line: index + 1 }))
            .collect()
    }

    fn parse(line: &str) -> Option<UserLine> {
        let mut rest = line;
        let mut next = || {
            let (word, after) = rest.split_once(char::is_whitespace)?;
            rest = after.trim_start();
            Some(word)
        };
        let mechanism = Mechanism::from_name(next()?)?;
        let iterations =
            next()?.parse().ok().filter(|count| (ITERATIONS_MIN..=ITERATIONS_MAX).contains(count))?;
        let salt = from_base64(next()?)?;
        let mut key = || from_base64(next()?).filter(|key| key.len() == mechanism.key_bytes());
        let keys = ServerKeys { stored_key: key()?, server_key: key()? };
        let user = Some(rest).filter(|user| !user.is_empty())?.to_owned();
        Some(UserLine { user, mechanism, credential: ScramCredential { salt, iterations, keys } })
    }
}

/// All credentials, by user and mechanism.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Credentials {
    by_user: BTreeMap<String, BTreeMap<Mechanism, ScramCredential>>,
    /// The users on a consistent hashing ring, which selects the user that a decoy credential imitates.
    ring: BTreeSet<(u64, String)>,
}

fn ring_position(key: &[u8], user: &str) -> u64 {
    let hash = Mechanism::Sha256.hmac(key, user.as_bytes());
    u64::from_be_bytes(*hash.first_chunk().expect("SHA-256 has 32 bytes"))
}

impl Credentials {
    /// A user's credential for a mechanism.
    pub fn get(&self, user: &str, mechanism: Mechanism) -> Option<&ScramCredential> {
        self.by_user.get(user)?.get(&mechanism)
    }

    /// All credentials of a user.
    pub fn for_user(&self, user: &str) -> impl Iterator<Item = (Mechanism, &ScramCredential)> {
        self.by_user.get(user).into_iter().flatten().map(|(mechanism, credential)| (*mechanism, credential))
    }

    /// All users, by name.
    pub fn users(&self) -> impl Iterator<Item = &str> {
        self.by_user.keys().map(String::as_str)
    }

    /// The user that `name` maps to under a secret key. Adding or removing a user remaps only a few names.
    pub(super) fn nearest_user(&self, key: &[u8], name: &str) -> Option<&str> {
        let from = (ring_position(key, name), String::new());
        self.ring.range(from..).next().or(self.ring.first()).map(|(_, user)| user.as_str())
    }

    pub fn is_empty(&self) -> bool {
        self.by_user.is_empty()
    }

    /// Sets or removes a credential. Returns false if there was none to remove.
    pub fn set(&mut self, user: &str, mechanism: Mechanism, credential: Option<ScramCredential>) -> bool {
        match credential {
            Some(credential) => {
                self.by_user.entry(user.to_owned()).or_default().insert(mechanism, credential);
                self.ring.insert((ring_position(&[], user), user.to_owned()));
                true
            }
            None => {
                let Some(by_mechanism) = self.by_user.get_mut(user) else { return false };
                let existed = by_mechanism.remove(&mechanism).is_some();
                if by_mechanism.is_empty() {
                    self.by_user.remove(user);
                    self.ring.remove(&(ring_position(&[], user), user.to_owned()));
                }
                existed
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_users_file_may_have_a_bom_crlf_comments_and_whitespace() {
        let line = |user: &str, mechanism: Mechanism| UserLine {
            user: user.to_owned(),
            mechanism,
            credential: ScramCredential {
                salt: vec![1, 2, 3],
                iterations: 4096,
                keys: mechanism.keys(b"salted"),
            },
        };
        let users = [line("alice", Mechanism::Sha256), line("CN=ops, O=x", Mechanism::Sha512)];
        let text = format!("\u{feff}# users\r\n{}\r\n\r\n  {}  \r\n", users[0], users[1]);
        assert_eq!(UserLine::parse_all(&text).unwrap(), users);
        for invalid in ["alice secret", &users[0].to_string().replace("4096", "1")] {
            let error = UserLine::parse_all(&format!("\n{invalid}")).unwrap_err().to_string();
            assert!(error.starts_with("line 2 ") && !error.contains("secret"), "{error}");
        }
    }
}
