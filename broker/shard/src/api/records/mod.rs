//! Requests that read or write partition logs. `old_produce` and `old_fetch` convert the message formats
//! before Kafka 0.11; `fetch_shards` divides a fetch among shards; `leader_hints` names the current leader in
//! error responses; `validated_append` checks the schemas of produced batches.

pub(crate) mod copy_records;
pub(crate) mod delete_records;
pub(crate) mod describe_producers;
pub(crate) mod fetch;
mod fetch_shards;
pub(super) mod leader_hints;
pub(crate) mod list_offsets;
pub(crate) mod offset_for_leader_epoch;
pub(crate) mod old_fetch;
pub(crate) mod old_produce;
pub(crate) mod produce;
mod validated_append;
