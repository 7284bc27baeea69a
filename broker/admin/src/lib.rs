//! The admin port: metrics, health checks and the console. A module uses only those listed before it:
//!
//! - `history`, `client_metrics`: samples of throughput and latency; the metrics that clients push;
//! - `jmx`: the names of Kafka's JMX exporter, derived from this broker's metrics;
//! - `console`: the console's JSON API;
//! - `pages`: the routes of the port.

mod client_metrics;
mod console;
mod history;
mod jmx;
pub mod pages;

use broker_http::http::spawn;
use broker_http::server::{AdminPort, Setup};
use broker_server::client_metrics::{Jobs, Store};
use futures::FutureExt;

/// The port's background tasks and handler, for [`broker_http::server::start`].
pub fn setup(client_metrics_jobs: Jobs) -> AdminPort {
    let probes: Setup = Box::new(|admin| Box::new(move |request| pages::probe(admin, request).boxed_local()));
    let console: Setup = Box::new(|admin| {
        spawn(console::groups::history::run_sampler(admin));
        spawn(history::run_sampler(admin));
        spawn(client_metrics::run(Store::new(&admin.broker.config), client_metrics_jobs));
        let jmx_names: &_ = Box::leak(Box::default());
        Box::new(move |request| pages::handle(admin, jmx_names, request).boxed_local())
    });
    AdminPort { probes, console }
}
