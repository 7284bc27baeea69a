//! Checks a cleartext password, from PLAIN or HTTP Basic, against a user's SCRAM credentials.
//!
//! A user has a credential for each SCRAM mechanism, and each can be changed or deleted independently. A
//! password is valid if SCRAM would accept it, so the possibly outdated credential of a disabled mechanism
//! grants nothing. If no SCRAM mechanism is enabled, the password must match all of the user's credentials.

use coord::security::ScramCredential;
use coord::security::decoy::Decoy;
use protocol::sasl::scram::Mechanism;

use crate::shard::Shard;

/// The SCRAM mechanisms of a listener or, if it offers none, those of the node's other listeners.
fn enabled_mechanisms(shard: &Shard, listener: usize) -> Vec<Mechanism> {
    let live = shard.live_config();
    let offers = |index: usize, mechanism: Mechanism| {
        let protocol = shard.broker.listeners[index].protocol;
        protocol.has_sasl() && live.listeners[index].offered_mechanisms(protocol).contains(&mechanism.name())
    };
    let offered_by = |listeners: std::ops::Range<usize>| -> Vec<Mechanism> {
        let is_offered = |mechanism: &Mechanism| listeners.clone().any(|index| offers(index, *mechanism));
        Mechanism::ALL.into_iter().filter(is_offered).collect()
    };
    let mechanisms = offered_by(listener..listener + 1);
    if mechanisms.is_empty() { offered_by(0..shard.broker.listeners.len()) } else { mechanisms }
}

fn user_credentials(
    shard: &Shard,
    user: &str,
    mechanisms: &[Mechanism],
) -> Vec<(Mechanism, ScramCredential)> {
    let image = shard.image();
    let credentials = &image.security().credentials;
    mechanisms
        .iter()
        .filter_map(|&mechanism| Some((mechanism, credentials.get(user, mechanism)?.clone())))
        .collect()
}

/// Returns whether the password is valid on a listener, given the credentials that are current on return.
/// Hashing takes milliseconds, so it runs on a background thread.
pub(super) async fn is_valid(
    shard: &Shard,
    listener: usize,
    user: &str,
    password: &str,
    decoy_key: &[u8],
) -> bool {
    let enabled = enabled_mechanisms(shard, listener);
    // With SCRAM disabled, there is no way to determine which of two different credentials is outdated.
    let must_match_all = enabled.is_empty();
    let mechanisms = if must_match_all { Mechanism::ALL.to_vec() } else { enabled };
    loop {
        let credentials = user_credentials(shard, user, &mechanisms);
        let decoys = Decoy::cost(&shard.image().security().credentials, decoy_key, user, &mechanisms);
        let (candidates, password) = (credentials.clone(), password.to_owned());
        let check = shard.background.run(move || {
            // Hash for unknown users too, so that timing does not reveal them.
            if candidates.is_empty() {
                for (mechanism, iterations) in decoys {
                    std::hint::black_box(mechanism.salt_password(&password, b"decoy", iterations));
                }
                return false;
            }
            let mut matches =
                candidates.iter().map(|(mechanism, ScramCredential { salt, iterations, keys })| {
                    keys.matches_password(*mechanism, &mechanism.salt_password(&password, salt, *iterations))
                });
            match must_match_all {
                true => matches.filter(|is_match| *is_match).count() == candidates.len(),
                false => matches.any(|is_match| is_match),
            }
        });
        let is_match = check.await;
        // The credentials may have changed while the check was queued.
        if credentials == user_credentials(shard, user, &mechanisms) {
            return is_match;
        }
    }
}
