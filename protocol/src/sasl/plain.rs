//! PLAIN: one message with the user's name and password.

use super::SaslError;

/// The mechanism's name.
pub const NAME: &str = "PLAIN";

/// A PLAIN message from a client. It contains a password and must not be logged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Login<'a> {
    /// The identity to act as. Empty means `user`.
    pub authorization_id: &'a str,
    pub user: &'a str,
    pub password: &'a str,
}

impl<'a> Login<'a> {
    /// Reads `[authorization id] NUL user NUL password`.
    pub fn parse(message: &'a [u8]) -> Result<Login<'a>, SaslError> {
        let malformed = |problem| SaslError { mechanism: NAME, problem };
        let text = std::str::from_utf8(message).map_err(|_| malformed("invalid UTF-8"))?;
        let mut parts = text.split('\0');
        let (Some(authorization_id), Some(user), Some(password), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(malformed("expected three NUL-separated fields"));
        };
        if user.is_empty() || password.is_empty() {
            return Err(malformed("empty user name or password"));
        }
        Ok(Login { authorization_id, user, password })
    }

    /// The message that a client sends.
    pub fn message(user: &str, password: &str) -> Vec<u8> {
        ["", user, password].join("\0").into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_has_three_parts_and_the_last_two_are_not_empty() {
        let message = Login::message("alice", "päss");
        let login = Login::parse(&message).unwrap();
        assert!((login.authorization_id, login.user, login.password) == ("", "alice", "päss"));
        for invalid in [&b""[..], b"alice", b"\0alice", b"\0alice\0", b"\0\0p", b"\0a\0b\0c", b"\0a\0\xff"] {
            assert!(Login::parse(invalid).is_err(), "{invalid:?}");
        }
    }
}
