//! The routes of the admin port.

use std::cell::RefCell;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use broker_config::ClientListener;
use broker_config::console::Console;
use broker_engine::controller::{CONTROLLER_SHARD, connectivity};
use broker_engine::metrics::TopicSeries;
use broker_runtime::metrics::{Samples, process};
use broker_server::shard::scrape::MetricsSnapshot;
use coord::health::{ExclusionReason, Problem};
use hyper::Method;
use serde_json::json;
use tokio::time::timeout;

use crate::console;
use crate::jmx::JmxNames;
use broker_http::access::Port;
use broker_http::files;
use broker_http::guard::{admit_address, check_host, missing_token, passes_token_check};
use broker_http::http::{Reply, Request, Response};
use broker_http::limits::{self, account};
use broker_http::state::{Admin, with_shard_timeout};

/// A development build is slower, and aborts on more assertions.
pub const IS_DEVELOPMENT_BUILD: bool = cfg!(debug_assertions);
/// The kind of this build, for logs and metrics.
pub const BUILD: &str = if IS_DEVELOPMENT_BUILD { "development" } else { "release" };

const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A snapshot of client metrics that takes at least this much memory is streamed.
const STREAM_BYTES_MIN: usize = 16 << 10;

const INDEX: &str =
    "/metrics\n/metrics/clients\n/metrics/strimzi\n/health/live\n/health/ready\n/v1/node\n/v1/shards\n";

fn wrong_method() -> Response {
    Response::text(405, "method not allowed; use GET or HEAD\n")
}

fn not_found() -> Response {
    Response::text(404, "not found; GET / lists the available routes\n")
}

fn unresponsive() -> Response {
    Response::text(503, "a shard is not responding\n")
}

/// Handles a request under `/health/`, which needs neither TLS nor a token.
pub async fn probe(admin: &Admin, request: Request) -> Reply {
    let path: Vec<&str> = request.path.iter().map(String::as_str).collect();
    Reply::from(match path[..] {
        _ if request.method != Method::GET => wrong_method(),
        ["health", "live"] => with_shard_timeout(live(admin)).await.unwrap_or_else(unresponsive),
        ["health", "ready"] if admin.is_ready() => {
            with_shard_timeout(ready(admin)).await.unwrap_or_else(unresponsive)
        }
        ["health", "ready"] => not_ready(admin).await,
        _ => not_found(),
    })
}

/// Routes a request on the admin port.
pub(crate) async fn handle(admin: &Admin, jmx_names: &RefCell<JmxNames>, mut request: Request) -> Reply {
    if request.path[0] == "health" {
        return probe(admin, request).await;
    }
    if admin.broker.config.admin_tls_required && !request.channel.is_encrypted {
        return Response::text(403, "this port requires TLS; use https://\n").into();
    }
    if let Some(file) = files::handle(admin, &request) {
        return file.into();
    }
    let path: Vec<&str> = request.path.iter().map(String::as_str).collect();

    if let ["v1", rest] | ["v1", rest, ..] = path[..]
        && !["node", "shards"].contains(&rest)
        && admin.broker.config.console != Console::Off
    {
        return console::handle(admin, &mut request).await;
    }
    if !passes_token_check(admin, &request) {
        return missing_token().into();
    }
    if let Err(rejection) = check_host(admin, &request).and_then(|()| admit_address(&request)) {
        return rejection.into();
    }
    Reply::from(match path[..] {
        _ if request.method != Method::GET => wrong_method(),
        [""] => Response::text(200, INDEX),
        ["metrics"] | ["metrics", "strimzi"] => {
            let series = if path.len() == 1 { TopicSeries::PerSecondMeters } else { TopicSeries::AllMeters };
            with_shard_timeout(metrics(admin, jmx_names, series)).await.unwrap_or_else(unresponsive)
        }
        ["metrics", "clients"] => return client_metrics(admin).await.unwrap_or_else(Reply::from),
        ["v1", "node"] => Response::json(&node(admin)),
        ["v1", "shards"] => with_shard_timeout(shards(admin)).await.unwrap_or_else(unresponsive),
        _ => not_found(),
    })
}

async fn live(admin: &Admin) -> Response {
    admin.shards.call_all(|_| std::future::ready(())).await;
    Response::text(200, "live\n")
}

/// Reports why the broker is not ready. One that has diverged from the quorum never completes its startup.
async fn not_ready(admin: &Admin) -> Response {
    let has_diverged = admin.shards.call(CONTROLLER_SHARD, |shard| {
        std::future::ready(shard.metadata.quorum().is_some_and(|quorum| quorum.has_diverged()))
    });
    match timeout(Duration::from_millis(200), has_diverged).await {
        Ok(true) => Response::text(503, format!("not ready: {}\n", ExclusionReason::Diverged)),
        _ => Response::text(503, "not ready: starting or stopping\n"),
    }
}

/// The first line of the body is the status. A broker that rejects produce requests stays ready, because it
/// still serves consumers and groups.
async fn ready(admin: &Admin) -> Response {
    let exclusion =
        admin.shards.call(CONTROLLER_SHARD, |shard| std::future::ready(connectivity::exclusion(shard)));
    let warning = match exclusion.await {
        None => String::new(),
        Some(reason) if reason.stays_ready() => format!("{reason}\n"),
        Some(reason) => return Response::text(503, format!("not ready: {reason}\n")),
    };
    let rejection =
        admin.shards.call(CONTROLLER_SHARD, |shard| std::future::ready(shard.produce_rejection_reason()));
    let text = match rejection.await {
        Some(cause) => {
            format!("ready\n{}\n", Problem::produce_rejected(admin.broker.config.node_id, &cause).text)
        }
        None => "ready\n".to_owned(),
    };
    Response::text(200, text + &warning)
}

async fn metrics(admin: &Admin, jmx_names: &RefCell<JmxNames>, series: TopicSeries) -> Response {
    let per_shard = admin.shards.call_all(broker_server::metrics::snapshot).await;
    let mut samples = MetricsSnapshot::aggregate(per_shard, &admin.broker.config, series);
    let uptime = admin.broker.started.elapsed().as_secs_f64();
    samples.gauge("broker_uptime_seconds", "Time since the broker started.", &[], uptime);
    process::collect(&mut samples);
    let labels = [("version", env!("CARGO_PKG_VERSION")), ("build", BUILD)];
    samples.gauge(
        "broker_build_info",
        "Always 1, with the broker's version and kind of build as labels.",
        &labels,
        1.0,
    );
    add_http_metrics(admin, &mut samples);
    jmx_names.borrow_mut().derive(uptime, &mut samples);
    Response::new(200, PROMETHEUS_TEXT, samples.to_text())
}

fn add_http_metrics(admin: &Admin, samples: &mut Samples) {
    for (port, counts) in Port::ALL.iter().zip(&admin.responses) {
        for (class, count) in ["2xx", "3xx", "4xx", "5xx"].into_iter().zip(counts) {
            let labels = [("service", port.client_id()), ("status", class)];
            samples.counter("broker_http_responses_total", "HTTP responses.", &labels, count.load(Relaxed));
        }
    }
    for pool in limits::pools() {
        let (usage, labels) = (pool.usage(), [("pool", pool.name)]);
        let ratio = usage.used as f64 / usage.capacity as f64;
        samples.gauge(
            "broker_http_pool_usage_ratio",
            "Use of a resource that HTTP clients share, relative to its limit.",
            &labels,
            ratio,
        );
        let help = "HTTP requests and connections that were rejected or closed at a limit.";
        samples.counter("broker_http_rejections_total", help, &labels, usage.rejections);
    }
    let (versions, bytes) = admin.schemas.read(|state| (state.version_count(), state.memory_bytes()));
    samples.gauge(
        "broker_schema_versions",
        "Versions in this node's copy of the schema registry.",
        &[],
        versions as f64,
    );
    let memory_ratio = bytes as f64 / admin.schemas.memory_bytes_max as f64;
    samples.gauge(
        "broker_schema_memory_ratio",
        "Memory of the schema registry, relative to its limit.",
        &[],
        memory_ratio,
    );
    let invalid = admin.invalid_batches.load(Relaxed);
    samples.counter(
        "broker_schema_invalid_batches_total",
        "Record batches that schema validation rejected.",
        &[],
        invalid,
    );
}

async fn client_metrics(admin: &Admin) -> Result<Reply, Response> {
    let page = admin.client_metrics.metrics_page().await;
    let page = page.ok_or_else(|| Response::text(503, "client metrics are unavailable\n"))?;
    if page.memory_bytes() < STREAM_BYTES_MIN {
        return Ok(Response::new(200, PROMETHEUS_TEXT, page.into_text().collect::<String>()).into());
    }
    let memory = account::take(page.memory_bytes())?;
    let text = page.into_text().inspect(move |_| {
        let _held = &memory;
    });
    Ok(Reply::streamed(PROMETHEUS_TEXT, text))
}

/// A listener as it appears in `/v1/node` and the ready file.
pub fn listener(listener: &ClientListener) -> serde_json::Value {
    json!({
        "name": *listener.name,
        "protocol": listener.protocol.name(),
        "address": listener.address.to_string(),
        "advertised": listener.advertised.to_string(),
    })
}

fn node(admin: &Admin) -> serde_json::Value {
    let broker = &admin.broker;
    json!({
        "version": env!("CARGO_PKG_VERSION"),
        "node_id": broker.config.node_id,
        "listen": broker.main_listener().address.to_string(),
        "advertised": broker.main_listener().advertised.to_string(),
        "listeners": broker.listeners.iter().map(listener).collect::<Vec<_>>(),
        "admin": broker.admin_address.to_string(),
        "data_dir": broker.config.data_dir.display().to_string(),
        "durability": broker.config.durability.to_string(),
        "uptime_seconds": broker.started.elapsed().as_secs(),
    })
}

async fn shards(admin: &Admin) -> Response {
    let per_shard = admin.shards.call_all(|shard| {
        std::future::ready(json!({
            "shard": shard.id.0,
            "core": shard.broker.cores_are_pinned.then_some(shard.broker.cores[shard.id.0]),
            "connections": shard.net.get().map_or(0, |net| net.connection_count()),
            "requests_in_flight": shard.progress_signal.in_flight(),
            "memory_budget_bytes": shard.budget.total_bytes(),
            "memory_used_bytes": shard.budget.used_bytes(),
        }))
    });
    Response::json(&per_shard.await)
}
