//! Corrupt and random SASL messages. Each must be parsed or rejected without a panic.

use std::sync::LazyLock;

use crate::exercise_sasl::exercise_sasl;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use protocol::sasl::scram::{Client, ITERATIONS_MIN, Mechanism, server_first};
use protocol::sasl::{bearer, plain};

/// Valid client messages, computed once because SCRAM is deliberately slow.
static VALID_MESSAGES: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let mut client = Client::with_token(Mechanism::Sha256, "a,b=c", "secret", "nonce");
    let first = client.first_message();
    let last = client.final_message(server_first("nonce2", b"salt", ITERATIONS_MIN).as_bytes());
    let last = last.expect("a valid challenge");
    vec![first.into(), last.into(), plain::Login::message("user", "secret"), bearer::message("a.b.c")]
});

proptest! {
    #[test]
    fn arbitrary_input_does_not_panic(bytes: Vec<u8>, text in "[\0\u{1}n,y,a=r=p=c=:A-Za-z /+-]{0,60}") {
        exercise_sasl(&bytes);
        exercise_sasl(text.as_bytes());
    }

    #[test]
    fn a_corrupt_message_does_not_panic(changes in vec((any::<Index>(), any::<u8>()), 1..4), end: Index) {
        for mut message in VALID_MESSAGES.iter().cloned() {
            exercise_sasl(&message);
            for (position, byte) in &changes {
                let position = position.index(message.len());
                message[position] = *byte;
            }
            exercise_sasl(&message);
            exercise_sasl(&message[..end.index(message.len())]);
        }
    }
}
