//! Client quotas.

use protocol::messages::alter_client_quotas::{self, AlterClientQuotasRequest, OpData};
use protocol::messages::describe_client_quotas::DescribeClientQuotasRequest;

use crate::{Client, ClientError, Transport, check};

/// The quotas of one entity.
#[derive(Debug, Clone, PartialEq)]
pub struct QuotaEntry {
    /// Entity types (`user`, `client-id`, `ip`) with their names. `None` is the default entity.
    pub entity: Vec<(String, Option<String>)>,
    /// Quota names and values.
    pub quotas: Vec<(String, f64)>,
}

impl<T: Transport> Client<T> {
    pub async fn quotas(&self) -> Result<Vec<QuotaEntry>, ClientError> {
        let mut connection = self.any().await?;
        let response = connection.call(&DescribeClientQuotasRequest::default()).await?;
        check(|| "listing quotas".to_owned(), response.error_code, response.error_message.as_deref())?;
        let entries = response.entries.iter().flatten().map(|entry| QuotaEntry {
            entity: entry
                .entity
                .iter()
                .map(|part| (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned)))
                .collect(),
            quotas: entry.values.iter().map(|value| (value.key.to_string(), value.value)).collect(),
        });
        let mut entries: Vec<_> = entries.collect();
        // Kafka's order varies. This puts the user before the client id.
        entries.iter_mut().for_each(|entry| entry.entity.sort_by(|a, b| b.0.cmp(&a.0)));
        Ok(entries)
    }

    /// Sets an entity's quotas. `None` removes a quota.
    pub async fn alter_quotas(
        &self,
        entity: &[(String, Option<String>)],
        changes: &[(String, Option<f64>)],
    ) -> Result<(), ClientError> {
        let parts = entity.iter().map(|(kind, name)| alter_client_quotas::EntityData {
            entity_type: kind.as_str().into(),
            entity_name: name.as_deref().map(Into::into),
            ..Default::default()
        });
        let ops = changes.iter().map(|(key, value)| OpData {
            key: key.as_str().into(),
            value: value.unwrap_or_default(),
            remove: value.is_none(),
            ..Default::default()
        });
        let entry = alter_client_quotas::EntryData {
            entity: parts.collect(),
            ops: ops.collect(),
            ..Default::default()
        };
        let request = AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
        let mut connection = self.controller().await?;
        let response = connection.call(&request).await?;
        let mut results = response.entries.iter();
        results.try_for_each(|row| {
            check(|| "changing quotas".to_owned(), row.error_code, row.error_message.as_deref())
        })
    }
}
