//! Tests that SCRAM does not reveal which users exist, and verifies the whole exchange.

use std::path::Path;

use coord::security::{ScramCredential, UserLine};
use protocol::crypto::sha256;
use protocol::sasl::scram::{Mechanism, auth_message, from_base64, to_base64};
use uuid::Uuid;

use super::{authenticate, begin_login, launch};
use crate::harness::RunningBroker;
use crate::tls::temp_dir;

const ITERATIONS: u32 = 8192;

/// Starts a broker with the user alice, whose credentials are like those of
/// `brokerctl user hash --iterations 8192`.
fn start(dir: &Path) -> RunningBroker {
    let lines = Mechanism::ALL.map(|mechanism| {
        let salt = Uuid::new_v4().as_bytes().to_vec();
        let keys = mechanism.keys(&mechanism.salt_password("secret", &salt, ITERATIONS));
        let credential = ScramCredential { salt, iterations: ITERATIONS, keys };
        UserLine { user: "alice".into(), mechanism, credential }.to_string()
    });
    std::fs::write(dir.join("users"), lines.join("\n")).expect("written");
    let settings = [
        "listeners=SASL_PLAINTEXT://127.0.0.1:0".to_owned(),
        "connection_failed_authentication_delay_ms=1".to_owned(),
        format!("bootstrap_users_file={}", dir.join("users").display()),
    ];
    launch(dir, &settings)
}

fn field<'m>(message: &'m str, name: &str) -> &'m str {
    message.split(',').find_map(|field| field.strip_prefix(name)).expect("a field of the challenge")
}

/// Sends a client-first message, and returns the salt and iteration count of the challenge.
fn challenge(broker: &RunningBroker, mechanism: Mechanism, client_first: &str) -> (Vec<u8>, u32) {
    let challenge = authenticate(&mut begin_login(broker, mechanism.name()), client_first.as_bytes());
    let challenge = challenge.expect("a challenge");
    (
        from_base64(field(&challenge, "s=")).expect("base64"),
        field(&challenge, "i=").parse().expect("a number"),
    )
}

#[test]
fn the_challenges_of_unknown_users_look_like_those_of_known_users() {
    let dir = temp_dir();
    let observe = |broker: &RunningBroker, user: &str| {
        let client_first = format!("n,,n={user},r=nonce");
        let challenges = Mechanism::ALL.map(|mechanism| challenge(broker, mechanism, &client_first));
        assert_ne!(challenges[0], challenges[1], "{user} has one salt per mechanism");
        for (salt, iterations) in &challenges {
            let version = Uuid::from_slice(salt).map(|uuid| uuid.get_version_num());
            assert_eq!((version, *iterations), (Ok(4), ITERATIONS), "{user}");
        }
        let as_token = challenge(broker, Mechanism::Sha256, &format!("{client_first},tokenauth=true"));
        assert_ne!(as_token.0, challenges[0].0, "{user} is not a token");
        challenges
    };
    let users = ["alice", "bob", "carol"];
    let broker = start(dir.path());
    let before = users.map(|user| observe(&broker, user));
    assert_ne!(before[1], before[2]);
    assert_eq!(broker.terminate(), Some(0));
    let broker = start(dir.path());
    assert_eq!(users.map(|user| observe(&broker, user)), before, "after a restart");

    // Clients can learn the directory's id, so that must not determine the salts.
    assert_eq!(broker.terminate(), Some(0));
    std::fs::remove_file(dir.path().join("data/decoy-secret")).expect("removed");
    let broker = start(dir.path());
    assert_eq!(observe(&broker, "alice"), before[0]);
    assert_ne!(observe(&broker, "bob"), before[1]);
}

#[test]
fn the_final_message_has_to_repeat_the_gs2_header() {
    let dir = temp_dir();
    let broker = start(dir.path());
    let logs_in = |header: &str, binding: &str| {
        let (mechanism, bare) = (Mechanism::Sha256, "n=alice,r=nonce");
        let mut client = begin_login(&broker, mechanism.name());
        let challenge = authenticate(&mut client, format!("{header}{bare}").as_bytes()).expect("a challenge");
        let salt = from_base64(field(&challenge, "s=")).expect("base64");
        let client_key = mechanism.hmac(&mechanism.salt_password("secret", &salt, ITERATIONS), b"Client Key");
        let client_final = format!("c={},r={}", to_base64(binding.as_bytes()), field(&challenge, "r="));
        let signature =
            mechanism.hmac(&sha256(&[&client_key]), auth_message(bare, &challenge, &client_final).as_bytes());
        let proof: Vec<u8> = client_key.iter().zip(signature).map(|(a, b)| a ^ b).collect();
        authenticate(&mut client, format!("{client_final},p={}", to_base64(&proof)).as_bytes()).is_some()
    };
    for (header, binding, is_accepted) in [
        ("n,,", "n,,", true),
        ("y,,", "y,,", true),
        ("n,a=alice,", "n,a=alice,", true),
        // As franz-go sends it.
        ("n,a=alice,", "n,,", true),
        ("n,,", "y,,", false),
        ("y,,", "n,,", false),
        ("n,,", "n,a=admin,", false),
        ("n,,", "", false),
    ] {
        assert_eq!(logs_in(header, binding), is_accepted, "{header} then {binding}");
    }
}
