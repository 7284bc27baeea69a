//! Checks on untrusted SASL messages, shared by the tests and the fuzz target. Parsing must not panic, and
//! parsed messages must round-trip.

use protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use protocol::sasl::scram::{self, Client, ClientFinal, ClientFirst, ITERATIONS_MIN, Mechanism};
use protocol::sasl::{bearer, plain};
use protocol::{Decoder, Message};

/// Parses the bytes as SASL requests, and as a message of each mechanism.
pub(crate) fn exercise_sasl(bytes: &[u8]) {
    for version in 0..=1 {
        let _ = SaslHandshakeRequest::decode(&mut Decoder::new(bytes), version);
    }
    for version in 0..=2 {
        if let Ok(request) = SaslAuthenticateRequest::decode(&mut Decoder::new(bytes), version) {
            exercise_message(&request.auth_bytes);
        }
    }
    exercise_message(bytes);
}

fn exercise_message(message: &[u8]) {
    if let Ok(login) = plain::Login::parse(message) {
        let again = plain::Login::message(login.user, login.password);
        let again = plain::Login::parse(&again).expect("our own message");
        assert!((again.user, again.password) == (login.user, login.password));
    }
    if let Ok((token, _)) = bearer::parse(message) {
        assert_eq!(bearer::parse(&bearer::message(token)), Ok((token, "")));
    }
    if let Ok(first) = ClientFirst::parse(message) {
        let begin = if first.is_token { Client::with_token } else { Client::new };
        let again = begin(Mechanism::Sha256, &first.user, "", first.nonce).first_message();
        let again = ClientFirst::parse(again.as_bytes()).expect("our own message");
        assert_eq!((&again.user, again.nonce, again.is_token), (&first.user, first.nonce, first.is_token));
    }
    if let Ok(last) = ClientFinal::parse(message) {
        // No proof can be valid without the password, and a proof of the wrong length must not cause a panic.
        let keys = Mechanism::Sha256.keys(b"a salted password");
        let signed = scram::auth_message(
            "n=u,r=n",
            &scram::server_first("n", b"s", ITERATIONS_MIN),
            last.without_proof,
        );
        assert!(keys.verify(Mechanism::Sha256, signed.as_bytes(), &last.proof).is_none());
    }
}
