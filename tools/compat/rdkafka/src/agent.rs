//! Runs the client as an agent of `groups/agent.py`, which documents the commands and responses.

use crate::client::{Client, DEADLINE, replication_factor};
use crate::connection::config;
use crate::row::Row;
use futures_executor::block_on;
use rdkafka::admin::{
    AdminOptions, AlterConfig, NewPartitions, NewTopic, ResourceSpecifier, TopicReplication,
};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer, ConsumerContext, Rebalance};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message;
use rdkafka::topic_partition_list::TopicPartitionList;
use rdkafka::{ClientContext, Offset};
use serde_json::{Map, Value, json};
use std::io::BufRead;
use std::sync::mpsc;
use std::time::{Duration, Instant, SystemTime};

const POLL_TIMEOUT: Duration = Duration::from_millis(50);
// "config_errors" is omitted because the crate discards the broker's per-resource errors.
const FEATURES: &str = "eager cooperative consumer exact static static_consumer fenced pattern commit commit_any committed \
    auto_commit none create_topic create_partitions produce list_groups delete_group configs replace_configs delete_records";

/// The Kafka error code, or `None` for a client-side error, and the message.
struct CommandError(Option<i32>, String);

impl From<KafkaError> for CommandError {
    fn from(error: KafkaError) -> CommandError {
        CommandError(error.rdkafka_error_code().and_then(kafka_error_code), error.to_string())
    }
}

impl From<RDKafkaErrorCode> for CommandError {
    fn from(code: RDKafkaErrorCode) -> CommandError {
        CommandError(kafka_error_code(code), code.to_string())
    }
}

type CommandResult = Result<Value, CommandError>;

/// The Kafka error code, or `None` for librdkafka's own errors, which are negative.
fn kafka_error_code(code: RDKafkaErrorCode) -> Option<i32> {
    Some(code as i32).filter(|number| *number > 0)
}

fn emit(message: &Value) {
    println!("{message}");
}

fn partition_name(topic: &str, partition: i32) -> String {
    format!("{topic}:{partition}")
}

fn parse_partition_name(name: &str) -> (&str, i32) {
    let (topic, partition) = name.rsplit_once(':').expect("topic:partition");
    (topic, partition.parse().expect("a number"))
}

/// A consumer context that prints rebalance and error events.
struct EventReporter;

fn now() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

fn emit_rebalance(kind: &str, partitions: &TopicPartitionList) {
    let names: Vec<_> =
        partitions.elements().iter().map(|p| partition_name(p.topic(), p.partition())).collect();
    let at = now().as_secs_f64();
    emit(&json!({"event": kind, "partitions": names, "at": at}));
}

impl ClientContext for EventReporter {
    fn error(&self, error: KafkaError, reason: &str) {
        let code = error.rdkafka_error_code().and_then(kafka_error_code);
        emit(&json!({"event": "error", "code": code, "message": format!("{error}: {reason}")}));
    }
}

impl ConsumerContext for EventReporter {
    fn pre_rebalance(&self, consumer: &BaseConsumer<EventReporter>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Revoke(partitions) = rebalance {
            emit_rebalance(if consumer.assignment_lost() { "lost" } else { "revoked" }, partitions);
        }
    }

    fn post_rebalance(&self, _: &BaseConsumer<EventReporter>, rebalance: &Rebalance<'_>) {
        if let Rebalance::Assign(partitions) = rebalance {
            emit_rebalance("assigned", partitions);
        }
    }
}

fn first_error(partitions: &TopicPartitionList) -> Result<(), KafkaError> {
    partitions.elements().iter().try_for_each(|partition| partition.error())
}

pub fn run(bootstrap: &str, client: &Client) -> ! {
    let (sender, commands) = mpsc::channel();
    std::thread::spawn(move || {
        for line in std::io::stdin().lock().lines() {
            let line = line.expect("a line");
            sender.send(serde_json::from_str::<Value>(&line).expect("JSON")).expect("a receiver");
        }
        std::process::exit(0);
    });
    let mut agent = Agent { bootstrap, client, member: None };
    loop {
        let command = match agent.member {
            Some(_) => commands.try_recv().ok(),
            None => commands.recv().ok(),
        };
        match command {
            None => agent.poll(),
            Some(command) => emit(&match agent.handle(&command) {
                Ok(result) => json!({"id": command["id"], "ok": result}),
                Err(CommandError(code, text)) => json!({"id": command["id"], "error": code, "message": text}),
            }),
        }
    }
}

struct Agent<'a> {
    bootstrap: &'a str,
    client: &'a Client,
    member: Option<BaseConsumer<EventReporter>>,
}

impl Agent<'_> {
    fn handle(&mut self, command: &Value) -> CommandResult {
        let text = |key: &str| command[key].as_str().unwrap_or_default();
        let count = |key: &str| command[key].as_i64().unwrap_or_default();
        match text("do") {
            "features" => Ok(FEATURES.split_whitespace().map(Value::from).collect()),
            "join" => self.join(command),
            "commit" => self.commit(&command["offsets"], text("how")),
            "committed" => self.committed(&command["partitions"]),
            "close" => {
                self.member = None;
                Ok(Value::Null)
            }
            "create_topic" => {
                let replicas = TopicReplication::Fixed(replication_factor());
                let topic = NewTopic::new(text("topic"), count("partitions") as i32, replicas);
                let response = block_on(self.client.admin.create_topics([&topic], &AdminOptions::new()))?;
                single(response).map(|_| Value::Null).map_err(|(_, code)| code.into())
            }
            "create_partitions" => {
                let request = NewPartitions::new(text("topic"), count("count") as usize);
                let response =
                    block_on(self.client.admin.create_partitions([&request], &AdminOptions::new()))?;
                single(response).map(|_| Value::Null).map_err(|(_, code)| code.into())
            }
            "produce" => {
                let row = Row::new(count("partition") as i32, now().as_millis() as i64, b"v");
                self.client.produce(text("topic"), &vec![row; count("count") as usize], &[])?;
                Ok(Value::Null)
            }
            "list_groups" => {
                let list = self.client.admin.inner().fetch_group_list(None, DEADLINE)?;
                let states = list.groups().iter().map(|group| (group.name().to_owned(), Value::Null));
                Ok(Value::Object(states.collect()))
            }
            "delete_group" => {
                let response =
                    block_on(self.client.admin.delete_groups(&[text("group")], &AdminOptions::new()))?;
                single(response).map(|_| Value::Null).map_err(|(_, code)| code.into())
            }
            "configs" => {
                let resource = ResourceSpecifier::Topic(text("topic"));
                let response =
                    block_on(self.client.admin.describe_configs([&resource], &AdminOptions::new()))?;
                let entries = single(response)?.entries;
                if entries.is_empty() {
                    return Err(CommandError(None, "the crate keeps the error to itself".to_owned()));
                }
                let entries = entries.into_iter();
                Ok(Value::Object(entries.map(|entry| (entry.name, entry.value.into())).collect()))
            }
            "replace_configs" => {
                let none = Map::new();
                let mut change = AlterConfig::new(ResourceSpecifier::Topic(text("topic")));
                for (name, value) in command["set"].as_object().unwrap_or(&none) {
                    change = change.set(name, value.as_str().unwrap_or_default());
                }
                let response = block_on(self.client.admin.alter_configs([&change], &AdminOptions::new()))?;
                single(response).map(|_| Value::Null).map_err(|(_, code)| code.into())
            }
            "delete_records" => {
                let before = match count("before") {
                    -1 => Offset::End,
                    offset => Offset::Offset(offset),
                };
                let mut request = TopicPartitionList::new();
                request.add_partition_offset(text("topic"), count("partition") as i32, before)?;
                let response = block_on(self.client.admin.delete_records(&request, &AdminOptions::new()))?;
                first_error(&response)?;
                Ok(response.elements()[0].offset().to_raw().into())
            }
            verb => Err(CommandError(None, format!("no verb {verb}"))),
        }
    }

    fn join(&mut self, command: &Value) -> CommandResult {
        let text = |key: &str| command[key].as_str();
        let mut config = config(self.bootstrap);
        config
            .set("client.id", "member")
            .set("group.id", text("group").unwrap_or_default())
            .set("fetch.wait.max.ms", "100")
            .set("topic.metadata.refresh.interval.ms", "500")
            .set("auto.offset.reset", if text("reset") == Some("none") { "error" } else { "earliest" })
            .set("enable.auto.commit", command["auto_commit"].to_string())
            .set("auto.commit.interval.ms", "200");
        if let Some(instance) = text("instance") {
            config.set("group.instance.id", instance);
        }
        match text("assignor") {
            Some("consumer") => config.set("group.protocol", "consumer"),
            assignor => config
                .set("session.timeout.ms", command["session_ms"].to_string())
                .set("heartbeat.interval.ms", command["heartbeat_ms"].to_string())
                .set(
                    "partition.assignment.strategy",
                    if assignor == Some("eager") { "range" } else { "cooperative-sticky" },
                ),
        };
        let member: BaseConsumer<EventReporter> = config.create_with_context(EventReporter)?;
        match text("pattern") {
            Some(pattern) => member.subscribe(&[&format!("^{pattern}")])?,
            None => {
                let topics = command["topics"].as_array().into_iter().flatten();
                member.subscribe(&topics.filter_map(Value::as_str).collect::<Vec<_>>())?;
            }
        }
        self.member = Some(member);
        Ok(Value::Null)
    }

    fn poll(&self) {
        let Some(member) = &self.member else { return };
        match member.poll(POLL_TIMEOUT) {
            None => {}
            Some(Ok(message)) => emit(&json!({
                "event": "record",
                "partition": partition_name(message.topic(), message.partition()),
                "offset": message.offset(),
            })),
            Some(Err(error)) => {
                // A fatal error hides its underlying cause.
                let fatal = member.client().fatal_error().map(|(code, _)| code);
                let code = fatal.or(error.rdkafka_error_code()).and_then(kafka_error_code);
                emit(&json!({"event": "error", "code": code, "message": error.to_string()}));
            }
        }
    }

    fn member(&self) -> Result<&BaseConsumer<EventReporter>, CommandError> {
        self.member.as_ref().ok_or_else(|| CommandError(None, "this agent has not joined".to_owned()))
    }

    fn commit(&self, offsets: &Value, mode: &str) -> CommandResult {
        let member = self.member()?;
        let mut request = TopicPartitionList::new();
        for (name, value) in offsets.as_object().into_iter().flatten() {
            let (topic, partition) = parse_partition_name(name);
            let mut element = request.add_partition(topic, partition);
            element.set_offset(Offset::Offset(value[0].as_i64().expect("an offset")))?;
            element.set_metadata(value[1].as_str().expect("metadata"));
        }
        if mode == "sync" {
            member.commit(&request, CommitMode::Sync)?;
            first_error(&request)?;
            return Ok(Value::Null);
        }
        // The result of an asynchronous commit is not reported, so poll the committed offsets.
        member.commit(&request, CommitMode::Async)?;
        let names =
            Value::Array(offsets.as_object().into_iter().flatten().map(|(name, _)| json!(name)).collect());
        let deadline = Instant::now() + DEADLINE;
        while self.committed(&names)? != *offsets {
            if Instant::now() > deadline {
                return Err(CommandError(None, "an asynchronous commit is not to be seen".to_owned()));
            }
            self.poll();
        }
        Ok(Value::Null)
    }

    fn committed(&self, partitions: &Value) -> CommandResult {
        let mut request = TopicPartitionList::new();
        for name in partitions.as_array().into_iter().flatten().filter_map(Value::as_str) {
            let (topic, partition) = parse_partition_name(name);
            request.add_partition(topic, partition);
        }
        let found = self.member()?.committed_offsets(request, DEADLINE)?;
        first_error(&found)?;
        let offset = |offset| if let Offset::Offset(offset) = offset { Some(offset) } else { None };
        let entries = found.elements().into_iter().map(|element| {
            let key = partition_name(element.topic(), element.partition());
            (key, json!([offset(element.offset()), element.metadata()]))
        });
        Ok(Value::Object(entries.collect()))
    }
}

fn single<T>(results: Vec<T>) -> T {
    results.into_iter().next().expect("one result per request")
}
