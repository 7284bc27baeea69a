//! Tests of client metrics (KIP-714): subscriptions, pushes, and their display to operators.

use protocol::compression::{Compression, compress};
use protocol::messages::{ApiVersionsRequest, GetTelemetrySubscriptionsRequest, PushTelemetryRequest};
use protocol::{ApiKey, ErrorCode, uuid_text};
use serde_json::json;

use crate::client::Client;
use crate::harness::brokerctl::{brokerctl, try_brokerctl};
use crate::harness::cluster::RunningCluster;
use crate::harness::http::{delete, get, http, post};
use crate::harness::{RunningBroker, metric_sum, wait_until};

/// Encodes an OpenTelemetry `MetricsData` with one gauge. `name` must be short, because lengths are encoded
/// in one byte.
pub(crate) fn gauge(name: &str, value: f64) -> Vec<u8> {
    metric(name, value, 5, &[])
}

/// Like `gauge`, but with a cumulative, monotonic sum.
fn counter(name: &str, value: f64) -> Vec<u8> {
    metric(name, value, 7, &[0x10, 2, 0x18, 1])
}

fn metric(name: &str, value: f64, kind: u8, flags: &[u8]) -> Vec<u8> {
    let field = |number: u8, content: &[u8]| [&[number << 3 | 2, content.len() as u8], content].concat();
    let point = [&[0x21][..], &value.to_le_bytes()].concat();
    let metric = [field(1, name.as_bytes()), field(kind, &[&field(1, &point), flags].concat())].concat();
    field(1, &field(2, &field(2, &metric)))
}

/// Builds a push for a new client instance, with its current subscription id.
pub(crate) fn new_push<'a>(broker: &RunningBroker, payload: &'a [u8]) -> PushTelemetryRequest<'a> {
    Client::new(broker).call(&GetTelemetrySubscriptionsRequest::default(), 0, |response| {
        PushTelemetryRequest {
            client_instance_id: response.client_instance_id,
            subscription_id: response.subscription_id,
            metrics: payload.into(),
            ..Default::default()
        }
    })
}

/// Sends the push on a new connection, so it may reach any shard.
pub(crate) fn send(broker: &RunningBroker, push: &PushTelemetryRequest<'_>) -> ErrorCode {
    Client::new(broker).call(push, 0, |response| ErrorCode(response.error_code))
}

fn page(broker: &RunningBroker) -> String {
    broker.http_get("/metrics/clients").1
}

#[test]
fn only_subscribed_metrics_are_kept_and_they_expire() {
    let broker = &RunningBroker::start(&[]);
    let payload = [gauge("app.lag", 7.5), gauge("other", 1.0)].concat();
    let unsubscribed = new_push(broker, &payload);
    assert_eq!(send(broker, &unsubscribed), ErrorCode::NONE);
    assert!(!page(broker).contains("client_instance_id"));

    brokerctl(broker, "config set client-metrics s metrics=app. interval.ms=100", "");
    assert_eq!(send(broker, &unsubscribed), ErrorCode::UNKNOWN_SUBSCRIPTION_ID);
    assert_eq!(send(broker, &new_push(broker, &payload)), ErrorCode::NONE);
    assert_eq!(metric_sum(&page(broker), "broker_client_metrics_dropped_series_total"), 1.0);
    wait_until(|| metric_sum(&page(broker), "broker_client_metrics_memory_bytes") == 0.0);

    brokerctl(broker, "config set client-metrics s interval.ms=3600000", "");
    let push = new_push(broker, &payload);
    let last =
        PushTelemetryRequest { terminating: true, metrics: gauge("app.lag", 2.0).into(), ..push.clone() };
    assert_eq!(
        [&push, &push, &last, &last].map(|push| send(broker, push)),
        [ErrorCode::NONE, ErrorCode::THROTTLING_QUOTA_EXCEEDED, ErrorCode::NONE, ErrorCode::INVALID_REQUEST]
    );
    let (page, id) = (page(broker), uuid_text(push.client_instance_id));
    let series: Vec<&str> = page.lines().filter(|line| line.starts_with("kafka_client_")).collect();
    assert_eq!(
        series,
        [format!(r#"kafka_client_app_lag{{client_id="test",client_instance_id="{id}"}} 2.0"#)]
    );
}

#[test]
fn payloads_are_decompressed_within_the_size_limit() {
    let broker = &RunningBroker::start(&["--set=telemetry_max_bytes=1000"]);
    brokerctl(broker, "config set client-metrics s metrics=*", "");
    for codec in Compression::ALL {
        let push = |plain: &[u8]| {
            let mut payload = Vec::new();
            compress(codec, None, plain, &mut payload).unwrap();
            send(
                broker,
                &PushTelemetryRequest { compression_type: codec.id() as i8, ..new_push(broker, &payload) },
            )
        };
        assert_eq!(push(&gauge("one", 1.0)), ErrorCode::NONE);
        // The broker waits only briefly for the decoder before it responds, so retry.
        wait_until(|| push(&gauge("one", 1.0).repeat(100)) == ErrorCode::TELEMETRY_TOO_LARGE);
        wait_until(|| push(&[gauge("one", 1.0), vec![0xff]].concat()) == ErrorCode::INVALID_RECORD);
    }
    assert_eq!(metric_sum(&page(broker), "kafka_client_one"), 5.0);
}

#[test]
fn instances_series_and_subscriptions_are_limited() {
    let broker = &RunningBroker::start(&[
        "--set=client_metrics_max_instances=2",
        "--set=client_metrics_memory=1536KiB",
    ]);
    let subscribe =
        |index| try_brokerctl(broker, &format!("config set client-metrics s{index} metrics=*"), "");
    assert!((0..100).all(|index| subscribe(index).is_ok()));
    assert!(subscribe(100).unwrap_err().1.contains("at most 100"));

    let payload: Vec<u8> = (0..6000).flat_map(|index| gauge(&format!("m{index}"), 1.0)).collect();
    let dropped_series = [(); 3].map(|()| {
        assert_eq!(send(broker, &new_push(broker, &payload)), ErrorCode::NONE);
        metric_sum(&page(broker), "broker_client_metrics_dropped_series_total")
    });
    assert!(dropped_series[0] == 1000.0 && dropped_series[1] > 2000.0, "{dropped_series:?}");
    let page = page(broker);
    assert_eq!(metric_sum(&page, "broker_client_instance_info"), 2.0);
    assert_eq!(metric_sum(&page, "broker_client_metrics_dropped_pushes_total"), 1.0);
    assert!(page.len() < 1536 << 10);
}

#[test]
fn the_telemetry_apis_are_advertised_only_if_enabled_and_with_a_subscription() {
    for (setting, expected) in
        [("--set=client_metrics_enable=false", 0), ("--set=client_metrics_enable=true", 2)]
    {
        let broker = RunningBroker::start(&[setting]);
        let keys = [ApiKey::GetTelemetrySubscriptions, ApiKey::PushTelemetry].map(|key| key as i16);
        let advertised = || {
            Client::new(&broker).call(&ApiVersionsRequest::default(), 0, |response| {
                response.api_keys.iter().filter(|api| keys.contains(&api.api_key)).count()
            })
        };
        assert_eq!(advertised(), 0);
        let subscription = json!({ "name": "s", "configs": { "interval.ms": "60000" } });
        assert_eq!(post(&broker, "/v1/client-metrics/subscriptions", &subscription).0, 200);
        assert_eq!(advertised(), expected);
    }
}

#[test]
fn the_console_shows_the_clients_of_other_brokers() {
    let cluster = RunningCluster::start(1, &[]);
    let (receiver, console) = (cluster.node(1), &cluster.join(2, &[]));
    let subscription = json!({ "name": "s", "configs": { "metrics": "*" } });
    assert_eq!(post(console, "/v1/client-metrics/subscriptions", &subscription).0, 200);
    assert_eq!(get(console, "/v1/client-metrics/subscriptions"), json!([subscription]));
    let invalid = json!({ "name": "s", "configs": { "match": "client_id=(" } });
    assert_eq!(post(console, "/v1/client-metrics/subscriptions", &invalid).0, 409);

    let payload = [gauge("a", 1.5), gauge("b", f64::NAN)].concat();
    receiver.wait_for_metadata();
    let push = new_push(console, &payload);
    assert_eq!(send(receiver, &push), ErrorCode::NONE, "all brokers compute the same subscription id");
    let id = uuid_text(push.client_instance_id);
    wait_until(|| get(console, "/v1/client-metrics/instances?search=test")["items"][0]["id"] == id);
    let instance = get(console, &format!("/v1/client-metrics/instances/{id}"));
    assert_eq!(instance["broker"], 1);
    assert_eq!([0, 1].map(|index| instance["series"][index]["value"].as_f64()), [Some(1.5), None]);
    assert_eq!(http(console, "GET", "/v1/client-metrics/instances/unknown", &[], "").status, 404);
    assert_eq!(delete(console, "/v1/client-metrics/subscription?name=s"), 200);
    assert_eq!(get(console, "/v1/client-metrics/subscriptions"), json!([]));
}

#[test]
fn a_push_that_omits_series_keeps_only_the_counters() {
    let broker = &RunningBroker::start(&[]);
    brokerctl(broker, "config set client-metrics s metrics=*", "");
    let payload = [gauge("lag", 7.0), counter("sent.total", 3.0)].concat();
    let first = new_push(broker, &payload);
    let last =
        PushTelemetryRequest { terminating: true, metrics: gauge("other", 1.0).into(), ..first.clone() };
    assert_eq!([&first, &last].map(|push| send(broker, push)), [ErrorCode::NONE; 2]);
    let page = page(broker);
    assert_eq!(metric_sum(&page, "kafka_client_sent_total"), 3.0);
    assert!(page.contains("kafka_client_other") && !page.contains("kafka_client_lag"), "{page}");
}
