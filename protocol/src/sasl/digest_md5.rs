//! DIGEST-MD5 (RFC 2831) without a security layer: the only password mechanism that ZooKeeper's clients have.

use std::collections::BTreeMap;

use md5::{Digest, Md5};

use super::SaslError;
use crate::jaas::quote;

/// The mechanism's name.
pub const NAME: &str = "DIGEST-MD5";
/// ZooKeeper's fixed server name.
const REALM: &str = "zk-sasl-md5";
const URI: &str = "zookeeper/zk-sasl-md5";
const FIRST_NONCE_COUNT: &str = "00000001";
const MESSAGE_BYTES_MAX: usize = 4096;

/// The server's first message. `nonce` is random and used once.
pub fn challenge(nonce: &str) -> String {
    format!("realm=\"{REALM}\",nonce={},qop=\"auth\",charset=utf-8,algorithm=md5-sess", quote(nonce))
}

/// The directives of a client's response.
pub struct Response(BTreeMap<String, String>);

impl Response {
    /// Parses the response to the challenge with `nonce`.
    pub fn parse(message: &[u8], nonce: &str) -> Result<Response, SaslError> {
        let response = Response(directives(message).ok_or(malformed("invalid directives"))?);
        if response.get("nonce") != nonce || response.get("nc") != FIRST_NONCE_COUNT {
            return Err(malformed("the nonce does not match"));
        }
        if !matches!(response.get("qop"), "" | "auth") {
            return Err(malformed("security layers are not supported"));
        }
        if !["", response.user()].contains(&response.get("authzid")) {
            return Err(malformed("the authorization id differs from the user"));
        }
        Ok(response)
    }

    /// A client's response to `challenge`.
    pub fn for_challenge(
        challenge: &[u8],
        user: &str,
        password: &str,
        client_nonce: &str,
    ) -> Result<Response, SaslError> {
        let mut offered = directives(challenge).ok_or(malformed("invalid directives"))?;
        offered.retain(|name, _| matches!(name.as_str(), "realm" | "nonce" | "charset"));
        let own = [
            ("username", user),
            ("cnonce", client_nonce),
            ("nc", FIRST_NONCE_COUNT),
            ("qop", "auth"),
            ("digest-uri", URI),
        ];
        offered.extend(own.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let mut response = Response(offered);
        response.0.insert("response".to_owned(), response.digest(password, "AUTHENTICATE"));
        Ok(response)
    }

    /// The message that a client sends.
    pub fn message(&self) -> String {
        self.0.iter().map(|(name, value)| format!("{name}={}", quote(value))).collect::<Vec<_>>().join(",")
    }

    /// The user that the client claims to be.
    pub fn user(&self) -> &str {
        self.get("username")
    }

    /// The server's final message, if the response proves the password.
    pub fn verify(&self, password: &str) -> Option<String> {
        super::is_same_secret(self.get("response"), &self.digest(password, "AUTHENTICATE"))
            .then(|| format!("rspauth={}", self.digest(password, "")))
    }

    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn digest(&self, password: &str, method: &str) -> String {
        let secret = [self.user(), self.get("realm"), password].map(latin_1_if_possible).join(&b':');
        let (nonce, client_nonce) = (self.get("nonce"), self.get("cnonce"));
        let authorization = self.0.get("authzid").map(|id| format!(":{id}")).unwrap_or_default();
        let a1 = Md5::new_with_prefix(Md5::digest(secret))
            .chain_update(format!(":{nonce}:{client_nonce}{authorization}"))
            .finalize();
        let a2 = Md5::digest(format!("{method}:{}", self.get("digest-uri")));
        let (a1, a2) = (hex(a1.into()), hex(a2.into()));
        hex(Md5::digest(format!("{a1}:{nonce}:{FIRST_NONCE_COUNT}:{client_nonce}:auth:{a2}")).into())
    }
}

fn hex(digest: [u8; 16]) -> String {
    format!("{:032x}", u128::from_be_bytes(digest))
}

fn malformed(problem: &'static str) -> SaslError {
    SaslError { mechanism: NAME, problem }
}

/// RFC 2831, section 2.1.2.1.
fn latin_1_if_possible(text: &str) -> Vec<u8> {
    text.chars().map(u8::try_from).collect::<Result<_, _>>().unwrap_or_else(|_| text.into())
}

fn directives(message: &[u8]) -> Option<BTreeMap<String, String>> {
    let mut rest = std::str::from_utf8(message).ok().filter(|text| text.len() <= MESSAGE_BYTES_MAX)?;
    let mut all = BTreeMap::new();
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=')?;
        let mut value = String::new();
        if let Some(quoted) = after.trim_start().strip_prefix('"') {
            let mut characters = quoted.chars();
            loop {
                value.push(match characters.next()? {
                    '"' => break,
                    '\\' => characters.next()?,
                    character => character,
                });
            }
            rest = characters.as_str();
        } else {
            let token;
            (token, rest) = after.split_once(',').unwrap_or((after, ""));
            value += token.trim();
        }
        rest = rest.trim_start_matches([',', ' ', '\t', '\r', '\n']);
        if all.insert(name.trim().to_ascii_lowercase(), value).is_some() {
            return None;
        }
    }
    Some(all)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn the_example_of_the_rfc_verifies_only_with_its_nonce_and_password() {
        let message = "charset=utf-8,username=\"chris\",realm=\"elwood.innosoft.com\",nonce=\"OA6MG9tEQGm2hh\",nc=00000001,\
            cnonce=\"OA6MHXh6VqTrRk\",digest-uri=\"imap/elwood.innosoft.com\",response=d388dad90d4bbd760a152321f2143af7,qop=auth";
        let response = Response::parse(message.as_bytes(), "OA6MG9tEQGm2hh").unwrap();
        assert_eq!(response.verify("secret").unwrap(), "rspauth=ea40f60335c427b5527b84dbabcdfffd");
        assert_eq!(response.verify("Secret"), None);
        assert!(Response::parse(message.as_bytes(), "another").is_err());
        for extra in ["authzid=admin", "username=admin"] {
            assert!(Response::parse(format!("{message},{extra}").as_bytes(), "OA6MG9tEQGm2hh").is_err());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_user_authenticates(user in "[a=,\"\\\\é€ ]{0,12}", password in ".*") {
            let message = Response::for_challenge(challenge("n").as_bytes(), &user, &password, "c").unwrap().message();
            let response = Response::parse(message.as_bytes(), "n").unwrap();
            prop_assert!(response.user() == user && response.verify(&password).is_some());
        }
    }
}
