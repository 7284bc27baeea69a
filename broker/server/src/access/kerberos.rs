//! Runs the steps of a Kerberos login on a background thread, because they read the keytab and write the
//! replay cache.

use broker_runtime::Background;
use kafka_kerberos::{ServerExchange, Step};

/// Processes one client message. `exchange` is left as `None` unless the result is another challenge.
pub(crate) async fn step(
    background: &Background,
    exchange: &mut Option<Box<ServerExchange>>,
    message: &[u8],
) -> Result<Step, String> {
    let (mut state, message) = (exchange.take().ok_or("Kerberos is not configured")?, message.to_vec());
    let (step, state) = background.run(move || (state.step(&message), state)).await;
    *exchange = matches!(step, Ok(Step::Challenge(_))).then_some(state);
    step.map_err(|error| error.to_string())
}
