//! State and helpers shared by the proxy's handlers.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coord::metadata::TopicImage;
use coord::security::{Operation, ResourceType};
use protocol::records::{Part, SchemaId};
use schemas::json::Json;
use schemas::registry::{DeletedFilter, Selector, Version};
use serde_json::json;

use super::producer::{Delivery, NewRecord, Producer};
use crate::access::{Caller, Port};
use crate::guard;
use crate::http::{Query, Request, Response};
use crate::kafka::Client;
use crate::kafka::Operator;
use crate::limits::{self, Share, account};
use crate::registry::Call;
use crate::schema_store::{self, Freshness};
use crate::state::Admin;

/// The maximum number of records in a request or a response.
pub(crate) const RECORDS_MAX: usize = 10_000;
const QUOTA_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of the proxy's thread.
pub(crate) struct Proxy {
    pub(super) admin: &'static Admin,
    producer: Rc<Producer>,
}

impl Proxy {
    pub(crate) fn new(admin: &'static Admin) -> Proxy {
        Proxy { admin, producer: Rc::default() }
    }
}

/// How a request names a schema.
pub(crate) enum SchemaChoice<'a> {
    Id(i32),
    Version(Selector),
    /// A schema type and a schema text to register.
    Text(&'a str, &'a str),
}

#[derive(Clone)]
pub(crate) struct Context {
    pub proxy: Rc<Proxy>,
    pub caller: Caller,
}

pub(crate) fn check_count(records: usize) -> Result<(), Response> {
    match records {
        0 => Err(Response::error(422, "the request has no records")),
        1..=RECORDS_MAX => Ok(()),
        _ => Err(Response::error(413, format!("the request has more than {RECORDS_MAX} records"))),
    }
}

/// Parses a body as JSON, and returns it with its memory charge.
pub(crate) async fn parse_json(body: &[u8]) -> Result<(Json, Option<Share>), Response> {
    let bytes = limits::parsed_bytes(body);
    let memory = if bytes > account::FREE_BYTES { Some(account::wait_for(bytes).await?) } else { None };
    Ok((Json::parse(body).map_err(|error| Response::error(400, error.to_string()))?, memory))
}

/// An optional integer member.
pub(crate) fn integer<T: std::str::FromStr>(json: &Json, key: &str) -> Result<Option<T>, Response> {
    let read = |value: &Json| value.number().or_else(|| value.as_str()?.parse().ok());
    json.get_non_null(key)
        .map(|value| read(value).ok_or_else(|| Response::error(400, format!("{key} must be an integer"))))
        .transpose()
}

pub(crate) fn base64(json: &Json) -> Result<Vec<u8>, Response> {
    json.as_str()
        .and_then(protocol::sasl::bearer::from_base64url)
        .ok_or_else(|| Response::error(400, "expected a string in base64"))
}

impl Context {
    pub(crate) fn operator(&self) -> Operator<'_> {
        Operator { admin: self.proxy.admin, caller: &self.caller }
    }

    pub(crate) fn client(&self) -> Client<'_> {
        self.operator().retrying_client(RETRY_TIMEOUT)
    }

    /// A stream calls this before each step, so that quotas and revoked credentials apply to it.
    pub(crate) async fn readmit(&mut self, request: &Request) -> Result<(), Response> {
        loop {
            self.authenticate(request).await?;
            let Some(wait) = self.proxy.admin.throttles.remaining(&self.caller) else { return Ok(()) };
            tokio::time::sleep(wait.min(QUOTA_CHECK_INTERVAL)).await;
        }
    }

    /// Checks the credentials again, after a wait.
    pub(crate) async fn authenticate(&mut self, request: &Request) -> Result<(), Response> {
        self.caller = guard::admit(self.proxy.admin, request, Port::Proxy).await?;
        Ok(())
    }

    pub(crate) async fn topic(&self, operation: Operation, name: &str) -> Result<Arc<TopicImage>, Response> {
        self.caller.require(operation, ResourceType::Topic, name)?;
        self.proxy
            .admin
            .topic(name)
            .await
            .ok_or_else(|| Response::confluent_error(40401, &format!("topic '{name:.300}' does not exist")))
    }

    /// A missing topic is created as it would be for a Kafka producer.
    pub(crate) async fn writable_topic(&self, name: &str) -> Result<Arc<TopicImage>, Response> {
        self.caller.require(Operation::Write, ResourceType::Topic, name)?;
        coord::names::validate(name).map_err(|error| Response::error(400, error.to_string()))?;
        if coord::names::is_internal(name) {
            return Err(Response::error(403, format!("cannot produce to internal topic '{name}'")));
        }
        if let Some(topic) = self.proxy.admin.topic(name).await {
            return Ok(topic);
        }
        let created = Box::pin(async { self.client().topic(name, true).await }).await;
        if let Some(error) = created.err().filter(|error| error.is_retriable())
            && self.proxy.admin.topic(name).await.is_none()
        {
            return Err(error.into());
        }
        self.topic(Operation::Write, name).await
    }

    pub(crate) async fn send(
        &self,
        topic: &TopicImage,
        records: Vec<NewRecord>,
    ) -> Result<Vec<Delivery>, Response> {
        self.proxy.producer.send(self.proxy.admin, &self.caller, topic, records).await
    }

    pub(crate) async fn schema(
        &self,
        subject: &str,
        choice: SchemaChoice<'_>,
    ) -> Result<Arc<Version>, Response> {
        let (admin, caller) = (self.proxy.admin, &self.caller);
        let call = Call { admin, caller, query: &Query::default(), context: "" };
        if !matches!(choice, SchemaChoice::Id(_)) {
            admin.schemas.sync(Freshness::Current).await?;
        }
        let subject = call.subject(subject);
        match choice {
            SchemaChoice::Id(id) => Ok(admin.schemas.find(caller, SchemaId::Number(id), &subject).await?),
            SchemaChoice::Version(selector) => call.version(&subject, selector, DeletedFilter::Hidden),
            SchemaChoice::Text(kind, text) => {
                call.register(&subject, &json!({ "schemaType": kind, "schema": text })).await
            }
        }
    }

    /// Replaces one part of each record, which is JSON text, with its encoding.
    pub(crate) async fn encode(
        &self,
        version: &Version,
        operation: schema_store::Operation,
        part: Part,
        records: &mut [NewRecord],
    ) -> Result<(), Response> {
        let slots = records
            .iter_mut()
            .map(|record| if part == Part::Key { &mut record.key } else { &mut record.value });
        let mut slots: Vec<_> =
            slots.zip(1..).filter_map(|(slot, number)| Some((slot.as_mut()?, number))).collect();
        let texts = slots.iter_mut().map(|(text, _)| std::mem::take(*text)).collect();
        for ((slot, number), encoded) in
            slots.into_iter().zip(self.proxy.admin.schemas.encode(version, operation, texts).await?)
        {
            let invalid = |error| {
                Response::confluent_error(
                    42203,
                    &format!(
                        "the {} of record {number} does not conform to schema {}: {error}",
                        part.name(),
                        version.id
                    ),
                )
            };
            *slot = encoded.map_err(invalid)?;
            account::charge(slot.len())?;
        }
        Ok(())
    }
}
