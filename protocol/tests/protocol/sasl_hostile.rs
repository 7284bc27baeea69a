//! Corrupt and random SASL messages. Each must be parsed or rejected without a panic.

use std::sync::LazyLock;

use crate::exercise_sasl::exercise_sasl;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use protocol::sasl::scram::{Client, ITERATIONS_MIN, Mechanism, server_first};
use protocol::sasl::{bearer, plain};

/// Valid client messages, computed once because SCRAM is deliberately slow.
static SOUND_MESSAGES: LazyLock<Vec<Vec<u8>>> = LazyLock::new(|| {
    let mut client = Client::with_token(Mechanism::Sha256, "a,b=c", "secret", "nonce");
    let first = client.first();
    let last = client.answer(server_first("nonce2", b"salt", ITERATIONS_MIN).as_bytes());
    let last = last.expect("a valid challenge");
    vec![first.into(), last.into(), plain::Login::message("user", "secret"), bearer::message("a.b.c")]
});

proptest! {
    #[test]
    fn whatever_comes_is_read_or_refused(bytes: Vec<u8>, text in "[\0\u{1}n,y,a=r=p=c=:A-Za-z /+-]{0,60}") {
        exercise_sasl(&bytes);
        exercise_sasl(text.as_bytes());
    }

    #[test]
    fn a_damaged_message_is_read_or_refused(changes in vec((any::<Index>(), any::<u8>()), 1..4), end: Index) {
        for mut message in SOUND_MESSAGES.iter().cloned() {
            exercise_sasl(&message);
            for (place, byte) in &changes {
                let place = place.index(message.len());
                message[place] = *byte;
            }
            exercise_sasl(&message);
            exercise_sasl(&message[..end.index(message.len())]);
        }
    }
}
