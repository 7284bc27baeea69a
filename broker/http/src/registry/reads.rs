//! Handlers that only read. Lists omit the subjects that the caller may not see.

use std::sync::Arc;

use coord::security::Operation::Describe;
use protocol::records::SchemaId;
use schemas::Format;
use schemas::registry::{Code, DeletedFilter, Selector, Version, subject};
use serde_json::{Value, json};

use super::call::{Call, HandlerResult};
use super::strict_clients;
use crate::http::{Reply, Response};
use crate::limits::account;
use crate::schema_store::{Freshness, Operation};

/// As in Confluent's registry.
const SCHEMAS_MAX: usize = 1000;
/// A list of versions that use at least this much memory is streamed.
const STREAM_BYTES_MIN: usize = 256 << 10;
const PIECE_BYTES: usize = 1 << 10;

/// The JSON of a version in small pieces, so that a slow reader holds no copy of the schema.
fn pieces(version: Arc<Version>, is_strict: bool) -> impl Iterator<Item = String> {
    let mut json = version.to_json();
    json.as_object_mut().and_then(|members| members.remove("schema"));
    let mut other_fields = json.to_string();
    if is_strict {
        other_fields = String::from_utf8_lossy(&strict_clients::retain_fields(
            other_fields.as_bytes(),
            strict_clients::VERSION_FIELDS,
        ))
        .into();
    }
    let head = split(format!(r#"{},"schema":""#, &other_fields[..other_fields.len() - 1]), String::as_str);
    let text = split(version, |version| &version.schema.text).map(|piece| {
        let quoted = schemas::json::quoted(&piece);
        quoted[1..quoted.len() - 1].to_owned()
    });
    head.chain(text).chain([r#""}"#.to_owned()])
}

/// The text of `owner` in pieces of [`PIECE_BYTES`].
fn split<T>(owner: T, text: fn(&T) -> &str) -> impl Iterator<Item = String> {
    let mut start = 0;
    std::iter::from_fn(move || {
        let rest = Some(&text(&owner)[start..]).filter(|rest| !rest.is_empty())?;
        let piece = &rest[..rest.floor_char_boundary(PIECE_BYTES)];
        start += piece.len();
        Some(piece.to_owned())
    })
}

impl Call<'_> {
    /// Renders a version, with its schema in the requested `format`.
    pub(super) async fn render(&self, version: &Version) -> HandlerResult {
        self.render_as(version, self.query.get("format")).await
    }

    /// The response to a registration. Clients cache its schema in place of their own, so a descriptor gets a
    /// descriptor.
    pub(super) async fn render_registered(&self, version: &Version, body: &Value) -> HandlerResult {
        let is_descriptor = |text: &str| !text.is_empty() && version.schema.format.is_descriptor(text);
        let default = body["schema"].as_str().is_some_and(is_descriptor).then_some("serialized");
        self.render_as(version, self.query.get("format").or(default)).await
    }

    async fn render_as(&self, version: &Version, format: Option<&str>) -> HandlerResult {
        let (mut json, store) = (version.to_json(), &self.admin.schemas);
        let operation = match (version.schema.format, format) {
            (Format::Protobuf, Some("serialized")) => Operation::Serialize,
            (Format::Avro, Some("resolved")) => Operation::Resolve,
            _ => return Ok(json),
        };
        json["schema"] = store.run(operation, &store.source(version)?, Vec::new()).await?.into();
        Ok(json)
    }

    fn named_subject(&self) -> String {
        self.subject(self.query.get("subject").unwrap_or_default())
    }

    pub(super) async fn find(&self, id: SchemaId) -> Result<Arc<Version>, Response> {
        Ok(self.admin.schemas.find(self.caller, id, &self.named_subject()).await?)
    }

    pub(super) async fn by_id(&self, id: SchemaId) -> HandlerResult {
        let version = self.find(id).await?;
        let mut json = self.render(&version).await?;
        if self.query.flag("fetchMaxId") {
            self.admin.schemas.sync(Freshness::Current).await?;
            json["maxId"] = self.admin.schemas.read(|state| state.last_used_id(version.context())).into();
        }
        Ok(json)
    }

    /// Lists the uses of a schema. `list` is `subjects`, `versions` or `ids`.
    pub(super) async fn uses_of(&self, id: SchemaId, list: &str) -> HandlerResult {
        let (store, subject) = (&self.admin.schemas, self.named_subject());
        store.sync(Freshness::Current).await?;
        store.find(self.caller, id, &subject).await?;
        let versions = store.versions(id, &subject).into_iter().filter(|version| self.is_listed(version));
        let items = versions.map(|version| match list {
            "subjects" => json!(*version.subject),
            "versions" => json!({ "subject": *version.subject, "version": version.number }),
            _ => json!({ "context": subject::context_name(version.context()), "id": version.id }),
        });
        self.page(items.collect())
    }

    fn is_listed(&self, version: &Version) -> bool {
        self.deleted().admits(version) && self.caller.may_describe_subject(&version.subject)
    }

    /// The versions that `subjectPrefix` selects.
    fn selected(&self, default: &str) -> Vec<Arc<Version>> {
        let requested = self.query.get_raw("subjectPrefix").unwrap_or(default);
        let (all_contexts_prefix, prefix) =
            (requested.strip_prefix(subject::ALL_CONTEXTS), self.qualify(requested));
        let is_selected = |version: &&Arc<Version>| match all_contexts_prefix {
            Some(name) => subject::split(&version.subject).1.starts_with(name),
            None => version.context() == subject::context_of(&prefix),
        };
        self.admin.schemas.read(|state| {
            let candidates =
                state.with_prefix(if all_contexts_prefix.is_some() { self.context } else { &prefix });
            candidates.filter(is_selected).filter(|version| self.is_listed(version)).cloned().collect()
        })
    }

    pub(super) fn list_subjects(&self) -> HandlerResult {
        let mut versions = self.selected(subject::ALL_CONTEXTS);
        if self.deleted() == DeletedFilter::Only {
            self.admin.schemas.read(|state| {
                versions
                    .retain(|entry| state.versions_of(&entry.subject, DeletedFilter::Hidden).next().is_none())
            });
        }
        // `page` would do this too, but only after a name is copied for each version.
        versions.dedup_by(|a, b| a.subject == b.subject);
        self.page(versions.iter().map(|version| json!(*version.subject)).collect())
    }

    pub(super) fn list_schemas(&self, is_strict: bool) -> Result<Reply, Response> {
        let (versions, (offset, limit), latest_only) =
            (self.selected(""), self.window()?, self.query.flag("latestOnly"));
        let page = versions.chunk_by(|a, b| latest_only && a.subject == b.subject).filter_map(<[_]>::last);
        let page: Vec<_> = page.skip(offset).take(limit.min(SCHEMAS_MAX)).cloned().collect();
        if page.iter().map(|version| version.memory_bytes()).sum::<usize>() < STREAM_BYTES_MIN {
            return Ok(
                Response::json(&page.iter().map(|version| version.to_json()).collect::<Value>()).into()
            );
        }
        // A reader holds a copy of one version's other fields. Once the status is sent, a charge must not
        // fail.
        let largest = page.iter().map(|version| version.memory_bytes() - version.schema.text.len()).max();
        let memory = account::take(largest.filter(|bytes| *bytes > account::FREE_BYTES).unwrap_or(0))?;
        let element = move |(index, version)| {
            let _charge = &memory;
            [if index == 0 { "[" } else { "," }.to_owned()].into_iter().chain(pieces(version, is_strict))
        };
        let text = page.into_iter().enumerate().flat_map(element).chain(["]\n".to_owned()]);
        Ok(Reply::streamed("application/json", text))
    }

    pub(super) fn list_contexts(&self) -> HandlerResult {
        self.page(self.admin.schemas.read(|state| {
            let is_visible = |prefix: &str| {
                prefix.is_empty()
                    || self.caller.may_on_cluster(Describe)
                    || state
                        .with_prefix(prefix)
                        .any(|version| self.caller.may_describe_subject(&version.subject))
            };
            state.contexts().filter(|(_, prefix)| is_visible(prefix)).map(|(name, _)| name.into()).collect()
        }))
    }

    pub(super) fn versions(&self, subject: &str, deleted: DeletedFilter) -> Vec<Arc<Version>> {
        self.admin.schemas.read(|state| state.versions_of(subject, deleted).cloned().collect())
    }

    pub(super) fn list_versions(&self, subject: &str) -> HandlerResult {
        self.require(Describe, subject)?;
        self.version(
            subject,
            Selector::Latest,
            if self.deleted() == DeletedFilter::Hidden {
                DeletedFilter::Hidden
            } else {
                DeletedFilter::Included
            },
        )?;
        self.page(
            self.versions(subject, self.deleted()).iter().map(|version| version.number.into()).collect(),
        )
    }

    pub(super) fn latest_with_metadata(&self, subject: &str) -> Result<Arc<Version>, Response> {
        self.require(Describe, subject)?;
        self.version(subject, Selector::Latest, self.deleted())?;
        let matches = |version: &Arc<Version>| {
            self.query
                .all("key")
                .zip(self.query.all("value"))
                .all(|(key, value)| version.schema.metadata["properties"][key] == value)
        };
        Ok(self
            .versions(subject, self.deleted())
            .into_iter()
            .rfind(matches)
            .ok_or_else(|| Code::SchemaNotFound.with_message("Schema not found"))?)
    }

    pub(super) fn referrers(&self, subject: &str, selector: Selector) -> HandlerResult {
        let version = self.version(
            subject,
            selector,
            if selector == Selector::Latest { DeletedFilter::Hidden } else { DeletedFilter::Included },
        )?;
        let mut ids: Vec<i32> = self.admin.schemas.read(|state| {
            state.referrers_of(&version).filter(|entry| self.is_listed(entry)).map(|entry| entry.id).collect()
        });
        ids.sort_unstable();
        self.page(ids.into_iter().map(Value::from).collect())
    }

    /// Whether a setting is inherited if the scope has none. Every user may read those of contexts.
    fn inherits(&self, scope: &str) -> Result<bool, Response> {
        if subject::context_of(scope) != scope {
            self.require(Describe, scope)?;
        }
        Ok(scope == self.context || self.query.flag("defaultToGlobal"))
    }

    pub(super) fn config(&self, scope: &str) -> HandlerResult {
        let inherits = self.inherits(scope)?;
        let config = self.admin.schemas.read(|state| {
            if inherits { Some(state.config(scope)) } else { state.own_config(scope).cloned() }
        });
        Ok(config
            .ok_or_else(|| {
                Code::ConfigNotFound.with_message(format!("Subject '{scope}' has no config of its own"))
            })?
            .into())
    }

    pub(super) fn mode(&self, scope: &str) -> HandlerResult {
        let inherits = self.inherits(scope)?;
        let mode = self
            .admin
            .schemas
            .read(|state| if inherits { Some(state.mode(scope)) } else { state.own_mode(scope) });
        Ok(
            json!({ "mode": mode.ok_or_else(|| Code::ModeNotFound.with_message(format!("Subject '{scope}' has no mode of its own")))?.name() }),
        )
    }
}
