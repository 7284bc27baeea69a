//! PEM text without line continuations in a properties file. Each of its lines reads as an unknown setting,
//! whose name would be logged.

use protocol::redact::is_base64;

use super::{Given, is_setting_of_kafka};
use crate::settings::names::find;

const NAME: &str = "PEM text without line continuations";

/// Replaces the lines of each such text with one unknown setting that names the mistake.
pub(in crate::sources) fn collapse(settings: Vec<Given>) -> Vec<Given> {
    let mut kept: Vec<Given> = Vec::new();
    for given in settings {
        let is_last_line = given.written.contains("-----END") || given.value.contains("-----END");
        if !is_last_line || is_known(&given) || given.value.contains("-----BEGIN") {
            kept.push(given);
            continue;
        }
        // Backwards, because the first line may be commented out.
        while kept.pop_if(|line| is_base64(&line.written) && !is_known(line)).is_some() {}
        kept.push(Given::new(&given.origin, NAME, ""));
    }
    kept
}

fn is_known(given: &Given) -> bool {
    is_setting_of_kafka(&given.name) || find(&given.name).is_some()
}
