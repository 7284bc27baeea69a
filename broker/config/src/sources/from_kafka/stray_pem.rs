//! PEM text without line continuations in a properties file. Each of its lines reads as an unknown setting,
//! whose name would be logged.

use protocol::redact::is_base64;

use super::{RawSetting, is_kafka_setting};
use crate::settings::names::find;

const NAME: &str = "PEM text without line continuations";

/// Replaces the lines of each such text with one unknown setting that names the mistake.
pub(in crate::sources) fn collapse(settings: Vec<RawSetting>) -> Vec<RawSetting> {
    let mut collapsed: Vec<RawSetting> = Vec::new();
    for raw in settings {
        let is_last_line = raw.original_name.contains("-----END") || raw.value.contains("-----END");
        if !is_last_line || is_known(&raw) || raw.value.contains("-----BEGIN") {
            collapsed.push(raw);
            continue;
        }
        // Backwards, because the first line may be commented out.
        while collapsed.pop_if(|line| is_base64(&line.original_name) && !is_known(line)).is_some() {}
        collapsed.push(RawSetting::new(&raw.origin, NAME, ""));
    }
    collapsed
}

fn is_known(raw: &RawSetting) -> bool {
    is_kafka_setting(&raw.name) || find(&raw.name).is_some()
}
