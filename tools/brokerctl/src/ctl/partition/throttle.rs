//! Replication throttles in `partition list` and `partition unthrottle`.

use std::io::Write;

use protocol::client::text::printable;
use serde_json::json;

use crate::client::{Client, Throttle, ThrottledRates};
use crate::ctl::CtlError;

/// Prints the throttled rates of the brokers, if there are any.
pub(crate) fn list(client: &mut Client, out: &mut dyn Write) -> Result<(), CtlError> {
    let rates = client.throttled_rates()?;
    for (broker, ThrottledRates { leader, follower }) in &rates {
        let limits = [("leader", leader), ("follower", follower)]
            .into_iter()
            .filter_map(|(role, rate)| Some(format!("{} bytes per second as {role}", rate.as_ref()?)));
        let limits = limits.collect::<Vec<_>>().join(" and ");
        writeln!(out, "Broker {broker} throttles replication to {limits}.").map_err(CtlError::stdout)?;
    }
    if !rates.is_empty() {
        writeln!(out, "Run 'brokerctl partition unthrottle' to remove the throttles.")
            .map_err(CtlError::stdout)?;
    }
    Ok(())
}

/// Runs `partition unthrottle`.
pub(crate) fn remove(client: &mut Client, json: bool, out: &mut dyn Write) -> Result<(), CtlError> {
    let throttle = client.current_throttle()?;
    client.clear_throttle(&throttle)?;
    match json {
        true => writeln!(out, "{}", json!({ "brokers": throttle.brokers, "topics": throttle.topics })),
        false if throttle == Throttle::default() => writeln!(out, "No throttles are set."),
        false => {
            let brokers = throttle.brokers.iter().map(|broker| format!("broker {broker}"));
            let topics = throttle.topics.iter().map(|name| format!("topic '{}'", printable(name)));
            brokers.chain(topics).try_for_each(|name| writeln!(out, "{name}: throttle removed"))
        }
    }
    .map_err(CtlError::stdout)
}
