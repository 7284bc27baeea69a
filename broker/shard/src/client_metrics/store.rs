//! The last values of each client instance. Lives on the console thread.
//!
//! A series is charged for its whole line on the metrics page, so the memory limit also bounds that page.

use std::collections::BTreeMap;
use std::sync::Arc;

use broker_config::Config;
use broker_runtime::metrics::Samples;
use coord::client_metrics::RequestedMetrics;
use protocol::compression::{Compression, CompressionError, decompress_bounded};
use protocol::{ErrorCode, otlp};
use serde::{Deserialize, Serialize};
use storage::MonotonicMs;

use super::page::{Family, Line, Page};
use super::series::{INSTANCE_LABELS, SeriesKey, format_labels};

const LOGGER: &str = "broker::client_metrics";

/// The maximum number of points per push. Further points are dropped.
const POINTS_MAX: u64 = 5_000;
/// The estimated memory of an instance and of a series, excluding their text.
const INSTANCE_OVERHEAD_BYTES: usize = 1024;
const SERIES_OVERHEAD_BYTES: usize = 128;
const INFO_METRIC: &str = "broker_client_instance_info";

/// The identity of a client instance.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct InstanceInfo {
    /// The client instance id, in base64.
    pub id: String,
    /// `client.id`
    pub client_id: String,
    /// The name and version of the client library.
    pub software: String,
    /// The client's IP address.
    pub address: String,
    /// The authenticated principal.
    pub principal: String,
}

/// One PushTelemetry request.
pub struct Push {
    /// The client instance that sent it.
    pub info: InstanceInfo,
    /// The metrics that the client's subscription requests.
    pub requested: RequestedMetrics,
    /// The codec of the payload.
    pub compression: Compression,
    /// The metrics in OTLP.
    pub payload: Vec<u8>,
}

/// An instance as the HTTP API shows it, and as nodes send it to each other.
#[derive(Debug, Serialize, Deserialize)]
pub struct InstanceReport {
    #[serde(flatten)]
    pub info: InstanceInfo,
    /// The time since its last push.
    pub age_ms: i64,
    broker: i32,
    series_count: usize,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    series: Option<Vec<SeriesReport>>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SeriesReport {
    name: String,
    labels: String,
    /// JSON encodes non-finite values as null.
    value: Option<f64>,
}

#[derive(Clone, Copy)]
struct Sample {
    value: f64,
    is_counter: bool,
}

struct Instance {
    info: InstanceInfo,
    /// The labels that all its series get.
    labels: String,
    /// Further labels of [`INFO_METRIC`].
    info_labels: String,
    series: BTreeMap<SeriesKey, Sample>,
    subscription_id: i32,
    bytes: usize,
    pushed_at: MonotonicMs,
    expires_at: MonotonicMs,
}

impl Instance {
    fn new(info: InstanceInfo, pushed_at: MonotonicMs, requested: &RequestedMetrics) -> Instance {
        let labels = format_labels(INSTANCE_LABELS.into_iter().zip([&*info.client_id, &*info.id]));
        let details =
            [("software", &*info.software), ("address", &*info.address), ("principal", &*info.principal)];
        let info_labels = format_labels(details.into_iter());
        let bytes = INSTANCE_OVERHEAD_BYTES + 2 * (labels.len() + info_labels.len());
        Instance {
            info,
            labels,
            info_labels,
            series: BTreeMap::new(),
            bytes,
            pushed_at,
            expires_at: pushed_at + requested.retention_ms(),
            subscription_id: requested.subscription_id,
        }
    }

    /// Keeps the counters that a push omits: franz-go sends only those that have changed.
    fn inherit_counters(&mut self, previous: &Instance, bytes_max: usize) {
        for (key, sample) in previous.series.iter().filter(|(_, sample)| sample.is_counter) {
            if !self.series.contains_key(key) && (self.series.len() as u64) < POINTS_MAX {
                self.add(key.clone(), *sample, bytes_max);
            }
        }
    }

    /// Adds the series, unless the instance would exceed `bytes_max`.
    fn add(&mut self, key: SeriesKey, sample: Sample, bytes_max: usize) {
        // The name may also need a TYPE line.
        let bytes = SERIES_OVERHEAD_BYTES + 2 * key.name.len() + key.labels.len() + self.labels.len();

        if self.bytes + bytes <= bytes_max && self.series.insert(key, sample).is_none() {
            self.bytes += bytes;
        }
    }
}

/// The instances that have pushed to this broker, by id.
#[derive(Default)]
pub struct Store {
    node_id: i32,
    payload_bytes_max: usize,
    bytes_max: usize,
    instances: BTreeMap<String, Instance>,
    bytes: usize,
    pushes: u64,
    invalid_pushes: u64,
    dropped_series: u64,
}

impl Store {
    pub fn new(config: &Config) -> Store {
        Store {
            node_id: config.node_id,
            payload_bytes_max: config.telemetry_max_bytes.unsigned_abs() as usize,
            bytes_max: config.client_metrics_memory.0 as usize,
            ..Store::default()
        }
    }

    /// Whether there is nothing to expire.
    pub fn is_empty(&self) -> bool {
        self.instances.is_empty()
    }

    /// Removes the instances that have stopped pushing.
    pub fn expire(&mut self, now: MonotonicMs) {
        let expired = self.instances.extract_if(.., |_, instance| instance.expires_at <= now);
        self.bytes -= expired.map(|(_, instance)| instance.bytes).sum::<usize>();
    }

    /// Replaces the values of an instance. An invalid push leaves them as they are.
    pub(super) fn ingest(&mut self, push: Push, now: MonotonicMs) -> Result<(), ErrorCode> {
        let Push { info, requested, compression, payload } = push;
        let other_bytes = self.bytes - self.instances.get(&info.id).map_or(0, |previous| previous.bytes);
        let bytes_max = self.bytes_max - other_bytes;
        let (mut instance, mut points) = (Instance::new(info, now, &requested), 0);
        let decoded = self.decode(compression, &payload, |point| {
            points += 1;
            if points <= POINTS_MAX
                && requested.includes(point.name)
                && let Some(key) = SeriesKey::from_point(&point)
            {
                instance.add(key, Sample { value: point.value, is_counter: point.is_counter }, bytes_max);
            }
        });
        if let Err((code, error)) = decoded {
            broker_log::debug!(instance = instance.info.id, error, "invalid client metrics");
            self.invalid_pushes += 1;
            return Err(code);
        }
        self.pushes += 1;
        self.dropped_series += points - instance.series.len() as u64;
        if let Some(previous) = self.instances.get(&instance.info.id)
            && previous.subscription_id == instance.subscription_id
        {
            instance.inherit_counters(previous, bytes_max);
        }
        if instance.bytes <= bytes_max {
            self.bytes = other_bytes + instance.bytes;
            self.instances.insert(instance.info.id.clone(), instance);
        }
        Ok(())
    }

    fn decode(
        &self,
        compression: Compression,
        payload: &[u8],
        visit: impl FnMut(otlp::Point<'_>),
    ) -> Result<(), (ErrorCode, String)> {
        let decompressed = decompress_bounded(compression, payload, self.payload_bytes_max).map_err(
            |error| match error {
                CompressionError::TooLarge { .. } => (ErrorCode::TELEMETRY_TOO_LARGE, error.to_string()),
                _ => (ErrorCode::INVALID_RECORD, error.to_string()),
            },
        )?;
        otlp::decode(&decompressed, visit).map_err(|error| (ErrorCode::INVALID_RECORD, error.to_string()))
    }

    /// The instance with this id and its series; without an id, all instances without their series.
    pub(super) fn report(&self, id: Option<&str>, now: MonotonicMs) -> Vec<InstanceReport> {
        let series = |(key, sample): (&SeriesKey, &Sample)| SeriesReport {
            name: key.name.to_string(),
            labels: key.labels.to_string(),
            value: Some(sample.value),
        };
        let report = |instance: &Instance| InstanceReport {
            info: instance.info.clone(),
            age_ms: now - instance.pushed_at,
            broker: self.node_id,
            series_count: instance.series.len(),
            series: id.map(|_| instance.series.iter().map(series).collect()),
        };
        self.instances
            .values()
            .filter(|instance| id.is_none_or(|id| id == instance.info.id))
            .map(report)
            .collect()
    }

    /// Builds the metrics page: `broker_samples` and the store's counters, followed by all series.
    pub(super) fn to_page(&self, mut broker_samples: Samples) -> Page {
        for (name, help, value) in [
            ("broker_client_metrics_pushes_total", "Pushes that were decoded.", self.pushes),
            (
                "broker_client_metrics_invalid_pushes_total",
                "Pushes that could not be decoded.",
                self.invalid_pushes,
            ),
            (
                "broker_client_metrics_dropped_series_total",
                "Values that were not requested, or exceeded a limit.",
                self.dropped_series,
            ),
        ] {
            broker_samples.counter(name, help, &[], value);
        }
        broker_samples.gauge(
            "broker_client_metrics_memory_bytes",
            "Memory charged to client_metrics_memory.",
            &[],
            self.bytes as f64,
        );

        let (mut families, mut instance_label_bytes) = (BTreeMap::<&str, Family>::new(), 0);
        for Instance { labels, info_labels, series, .. } in self.instances.values() {
            let instance_labels: Arc<str> = labels.as_str().into();
            instance_label_bytes += labels.len();
            let info = (INFO_METRIC, info_labels.as_str(), &Sample { value: 1.0, is_counter: false });
            let instance_series = series.iter().map(|(key, sample)| (&*key.name, &*key.labels, sample));
            for (name, labels, sample) in instance_series.chain([info]) {
                let new = || Family { name: name.to_owned(), is_counter: true, lines: Vec::new() };
                let (family, instance_labels) =
                    (families.entry(name).or_insert_with(new), Arc::clone(&instance_labels));
                family.is_counter &= sample.is_counter;
                family.lines.push(Line { instance_labels, labels: labels.into(), value: sample.value });
            }
        }
        Page {
            broker_metrics: broker_samples.to_text(),
            families: families.into_values().collect(),
            instance_label_bytes,
        }
    }
}
