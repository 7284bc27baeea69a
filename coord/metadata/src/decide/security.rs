//! Changing access control lists, users and quotas (Kafka's `AclControlManager`, `ScramControlManager`,
//! `ClientQuotaControlManager`).

use std::collections::{BTreeMap, BTreeSet};

use coord_base::error::CoordError;
use coord_base::security::quotas::{QuotaEntity, QuotaKey, QuotaValue};
use coord_base::security::{AclBinding, AclFilter, ScramCredential};
use protocol::sasl::scram::{ITERATIONS_MAX, ITERATIONS_MIN, Mechanism};

use super::Decision;
use super::features::SECURITY_VERSION;
use crate::image::MetadataImage;
use crate::record::MetadataRecord;

/// The record that enables `security.version`, if it is off. Older releases cannot read security records, so
/// only a single-node cluster enables it automatically.
fn enable_security_records(image: &MetadataImage) -> Result<Vec<MetadataRecord>, CoordError> {
    if image.features().get(SECURITY_VERSION).is_some_and(|level| *level > 0) {
        return Ok(Vec::new());
    }
    if image.brokers().len().max(image.nodes().len()) > 1 {
        return Err(CoordError::UnsupportedVersion(format!(
            "This cluster was created by an earlier version. After upgrading all nodes, enable users, ACLs and \
             quotas with: kafka-features.sh --bootstrap-server HOST:PORT upgrade --feature {SECURITY_VERSION}=1"
        )));
    }
    Ok(vec![MetadataRecord::FeatureLevel { feature: SECURITY_VERSION.to_owned(), level: 1 }])
}

/// Prepends the record that enables `security.version`, if needed and if `records` is not empty.
pub(super) fn with_security_enabled(
    image: &MetadataImage,
    records: Vec<MetadataRecord>,
) -> Result<Vec<MetadataRecord>, CoordError> {
    if records.is_empty() {
        return Ok(records);
    }
    let mut all = enable_security_records(image)?;
    all.extend(records);
    Ok(all)
}

/// Creates ACL entries, and replies with the outcomes in request order. Creating an existing entry succeeds.
///
/// # Errors
/// UNSUPPORTED_VERSION if some nodes may be unable to read the records.
pub fn create_acls(
    image: &MetadataImage,
    entries: Vec<Result<AclBinding, CoordError>>,
) -> Result<Decision<Vec<Result<(), CoordError>>>, CoordError> {
    let mut added = BTreeSet::new();
    let mut records = Vec::new();
    let outcomes = entries.into_iter().map(|entry| {
        let entry = entry?;
        coord_base::security::acl::check(&entry)?;
        // An older node would not match the subnet, and so ignore a DENY.
        if entry.host.contains('/') && image.features().get(SECURITY_VERSION).is_none_or(|level| *level < 2) {
            return Err(CoordError::UnsupportedVersion(format!(
                "ACLs for subnets require {SECURITY_VERSION} 2: upgrade all nodes, then run 'brokerctl cluster finalize'."
            )));
        }
        if !image.security().acls.contains(&entry) && added.insert(entry.clone()) {
            records.push(MetadataRecord::AccessControlEntry { entry, is_removed: false });
        }
        Ok(())
    });
    let reply = outcomes.collect();
    Ok(Decision { records: with_security_enabled(image, records)?, reply })
}

/// Deletes the entries that match the filters, and replies with the matches of each filter. An entry that
/// matches two filters is listed under both.
pub fn delete_acls(image: &MetadataImage, filters: &[AclFilter]) -> Decision<Vec<Vec<AclBinding>>> {
    let acls = &image.security().acls;
    let matched: Vec<Vec<AclBinding>> =
        filters.iter().map(|filter| acls.find(filter).cloned().collect()).collect();
    let removed: BTreeSet<&AclBinding> = matched.iter().flatten().collect();
    let records = removed
        .into_iter()
        .map(|entry| MetadataRecord::AccessControlEntry { entry: entry.clone(), is_removed: true });
    Decision { records: records.collect(), reply: matched }
}

/// A change of one user's password for one mechanism.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlterCredential {
    pub user: String,
    /// Kafka's id of the mechanism.
    pub mechanism: i8,
    /// The new credential; `None` deletes the current one.
    pub credential: Option<ScramCredential>,
}

/// An outcome for each user.
pub type CredentialOutcomes = BTreeMap<String, Result<(), CoordError>>;

/// Alters credentials, and replies with an outcome per user. Each user's changes are atomic. A user who loses
/// the last credential also loses the delegation tokens that they own or have requested.
///
/// # Errors
/// UNSUPPORTED_VERSION if some nodes may be unable to read the records.
pub fn alter_credentials(
    image: &MetadataImage,
    changes: Vec<AlterCredential>,
) -> Result<Decision<CredentialOutcomes>, CoordError> {
    let mut by_user: BTreeMap<String, Vec<AlterCredential>> = BTreeMap::new();
    for change in changes {
        by_user.entry(change.user.clone()).or_default().push(change);
    }
    let mut records = Vec::new();
    let mut deleted = BTreeSet::new();
    let outcomes = by_user.into_iter().map(|(user, changes)| {
        let removes_all = changes.iter().all(|change| change.credential.is_none())
            && changes.len() == image.security().credentials.for_user(&user).count();
        let outcome = credential_records(image, changes).map(|user_records| records.extend(user_records));
        if removes_all && outcome.is_ok() {
            deleted.insert(user.clone());
        }
        (user, outcome)
    });
    let reply = outcomes.collect();
    let revoked = image.security().tokens.iter().filter(|token| {
        [&token.owner, &token.requester].iter().any(|principal| deleted.contains(principal.name()))
    });
    records.extend(
        revoked.map(|token| MetadataRecord::DelegationToken { token: token.clone(), is_removed: true }),
    );
    Ok(Decision { records: with_security_enabled(image, records)?, reply })
}

fn credential_records(
    image: &MetadataImage,
    changes: Vec<AlterCredential>,
) -> Result<Vec<MetadataRecord>, CoordError> {
    let mut seen = BTreeSet::new();
    let mut record = |change: AlterCredential| {
        let AlterCredential { user, mechanism, credential } = change;
        if user.is_empty() {
            return Err(CoordError::UnacceptableCredential("Username must not be empty".to_owned()));
        }
        let mechanism = Mechanism::from_wire(mechanism).ok_or(CoordError::UnsupportedSaslMechanism)?;
        if !seen.insert(mechanism) {
            let message = "A user credential cannot be altered twice in the same request";
            return Err(CoordError::DuplicateResource(message.to_owned()));
        }
        match &credential {
            None if image.security().credentials.get(&user, mechanism).is_none() => {
                let message = "Attempt to delete a user credential that does not exist";
                return Err(CoordError::ResourceNotFound(message.to_owned()));
            }
            None => {}
            Some(credential) if credential.iterations < ITERATIONS_MIN => {
                return Err(CoordError::UnacceptableCredential("Too few iterations".to_owned()));
            }
            Some(credential) if credential.iterations > ITERATIONS_MAX => {
                return Err(CoordError::UnacceptableCredential("Too many iterations".to_owned()));
            }
            Some(_) => {}
        }
        Ok(MetadataRecord::ScramCredential { user, mechanism, credential })
    };
    changes.into_iter().map(&mut record).collect()
}

/// A change of one entity's quotas.
#[derive(Debug, Clone, PartialEq)]
pub struct AlterQuotas {
    /// The entity, or the error from parsing it.
    pub entity: Result<QuotaEntity, CoordError>,
    /// Kafka's quota keys with their new values; `None` removes a quota.
    pub changes: Vec<(String, Option<f64>)>,
}

/// Alters or only validates quotas, and replies with the outcomes in request order.
///
/// # Errors
/// UNSUPPORTED_VERSION if some nodes may be unable to read the records.
pub fn alter_quotas(
    image: &MetadataImage,
    commands: Vec<AlterQuotas>,
    validate_only: bool,
) -> Result<Decision<Vec<Result<(), CoordError>>>, CoordError> {
    let mut records = Vec::new();
    let outcomes = commands.into_iter().map(|AlterQuotas { entity, changes }| {
        let entity = entity?;
        let mut entity_records = Vec::new();
        for (name, value) in changes {
            let key = QuotaKey::from_name(&name)
                .ok_or_else(|| CoordError::InvalidRequest(format!("Invalid configuration key {name}")))?;
            if let Some(value) = value {
                key.check(&entity, value)?;
            }
            let current = image.security().quotas.get(&entity, key);
            if current != value {
                let value = value.map(QuotaValue);
                entity_records.push(MetadataRecord::ClientQuota { entity: entity.clone(), key, value });
            }
        }
        records.extend(entity_records);
        Ok(())
    });
    let reply = outcomes.collect();
    if validate_only {
        records.clear();
    }
    Ok(Decision { records: with_security_enabled(image, records)?, reply })
}

#[cfg(test)]
mod tests {
    use coord_base::security::{
        DelegationToken, Operation, PatternType, Permission, Principal, ResourceType,
    };
    use coord_base::types::BrokerId;

    use super::*;
    use crate::decide::testing::replay;
    use crate::image::NodeDirectory;

    fn entry(topic: &str) -> AclBinding {
        AclBinding {
            resource_type: ResourceType::Topic,
            resource_name: topic.to_owned(),
            pattern_type: PatternType::Literal,
            principal: "User:p".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        }
    }

    #[test]
    fn acls_are_deduplicated_on_creation_and_deleted_by_filter() {
        let mut image = MetadataImage::new();
        let invalid = AclBinding { principal: "p".into(), ..entry("t") };
        let entries = || vec![Ok(entry("t")), Ok(invalid.clone()), Ok(entry("t")), Ok(entry("u"))];
        let created = create_acls(&image, entries()).unwrap();
        assert_eq!(created.reply.iter().map(Result::is_ok).collect::<Vec<_>>(), [true, false, true, true]);
        replay(&mut image, &created.records);
        assert_eq!(image.security().acls.len(), 2);
        assert_eq!(create_acls(&image, entries()).unwrap().records, []);
        let filter_t = AclFilter { resource_name: Some("t".into()), ..AclFilter::ALL };
        let deleted = delete_acls(&image, &[filter_t, AclFilter::ALL]);
        assert_eq!(deleted.reply, [vec![entry("t")], vec![entry("t"), entry("u")]]);
        replay(&mut image, &deleted.records);
        assert!(image.security().acls.is_empty());
    }

    #[test]
    fn a_cluster_with_nodes_of_an_earlier_version_writes_nothing_that_they_cannot_read() {
        let mut image = MetadataImage::new();
        for id in [1, 2] {
            let directory = uuid::Uuid::from_u128(id);
            let node = NodeDirectory { id: BrokerId(id as i32), directory, host: "h".into(), port: 1 };
            image.replay(&MetadataRecord::NodeDirectory(node)).unwrap();
        }
        let error = create_acls(&image, vec![Ok(entry("t"))]).unwrap_err();
        assert!(matches!(error, CoordError::UnsupportedVersion(_)));
        let level = MetadataRecord::FeatureLevel { feature: SECURITY_VERSION.into(), level: 1 };
        image.replay(&level).unwrap();
        assert_eq!(create_acls(&image, vec![Ok(entry("t"))]).unwrap().records.len(), 1);
    }

    #[test]
    fn the_changes_of_one_user_are_atomic() {
        let mut image = MetadataImage::new();
        let credential = |iterations| {
            Some(ScramCredential { salt: vec![1, 2], iterations, keys: Mechanism::Sha256.keys(b"salted") })
        };
        let change =
            |user: &str, mechanism, credential| AlterCredential { user: user.into(), mechanism, credential };
        let changes = vec![
            change("a", 1, credential(4096)),
            change("b", 1, credential(4096)),
            change("b", 2, credential(4095)),
            change("c", 3, credential(4096)),
            change("d", 1, None),
            change("e", 1, credential(4096)),
            change("e", 1, credential(4096)),
        ];
        let altered = alter_credentials(&image, changes).unwrap();
        let codes: Vec<_> =
            altered.reply.values().map(|outcome| outcome.as_ref().err().map(CoordError::code)).collect();
        use protocol::ErrorCode;
        assert_eq!(
            codes,
            [
                None,
                Some(ErrorCode::UNACCEPTABLE_CREDENTIAL),
                Some(ErrorCode::UNSUPPORTED_SASL_MECHANISM),
                Some(ErrorCode::RESOURCE_NOT_FOUND),
                Some(ErrorCode::DUPLICATE_RESOURCE),
            ]
        );
        replay(&mut image, &altered.records);
        assert_eq!(image.security().credentials.users().collect::<Vec<_>>(), ["a"]);
        let removed = alter_credentials(&image, vec![change("a", 1, None)]).unwrap();
        replay(&mut image, &removed.records);
        assert!(image.security().credentials.is_empty());
    }

    #[test]
    fn tokens_are_revoked_with_the_last_credential_of_their_owner_or_requester() {
        let mut image = MetadataImage::new();
        for (owner, requester) in [("a", "a"), ("a", "b"), ("c", "b"), ("c", "c")] {
            let token = DelegationToken {
                id: format!("{owner}{requester}"),
                owner: Principal::user(owner),
                requester: Principal::user(requester),
                renewers: vec![Principal::user("a")],
                issued_ms: 0,
                expires_ms: 1,
                max_timestamp_ms: 1,
            };
            image.replay(&MetadataRecord::DelegationToken { token, is_removed: false }).unwrap();
        }
        let credential =
            ScramCredential { salt: vec![1], iterations: 4096, keys: Mechanism::Sha256.keys(b"") };
        let mut tokens_after = |changes: &[(&str, i8, bool)]| {
            let changes = changes.iter().map(|&(user, mechanism, is_set)| AlterCredential {
                user: user.into(),
                mechanism,
                credential: is_set.then(|| credential.clone()),
            });
            let altered = alter_credentials(&image, changes.collect()).unwrap();
            replay(&mut image, &altered.records);
            image.security().tokens.iter().map(|token| &*token.id).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(tokens_after(&[("a", 1, true), ("a", 2, true), ("b", 1, true)]), "aa ab cb cc");
        assert_eq!(tokens_after(&[("b", 2, false), ("c", 1, false)]), "aa ab cb cc", "both fail");
        assert_eq!(tokens_after(&[("a", 1, false), ("b", 1, false), ("b", 2, true)]), "aa ab cb cc");
        assert_eq!(tokens_after(&[("a", 2, false), ("b", 2, false)]), "cc");
    }

    #[test]
    fn an_invalid_quota_command_does_not_fail_the_others() {
        let mut image = MetadataImage::new();
        let entity = QuotaEntity::from_parts([("user", Some("a"))]);
        let alter = |changes: &[(&str, Option<f64>)]| AlterQuotas {
            entity: entity.clone(),
            changes: changes.iter().map(|(name, value)| ((*name).to_owned(), *value)).collect(),
        };
        let commands = || vec![alter(&[("producer_byte_rate", Some(5.0))]), alter(&[("x", None)])];
        let checked = alter_quotas(&image, commands(), true).unwrap();
        assert!(checked.reply[0].is_ok() && checked.reply[1].is_err() && checked.records.is_empty());
        let altered = alter_quotas(&image, commands(), false).unwrap();
        replay(&mut image, &altered.records);
        let found = image.security().quotas.find("a", "c", QuotaKey::ProducerByteRate);
        assert_eq!(found.map(|(_, value)| value), Some(5.0));
        let removed = alter_quotas(&image, vec![alter(&[("producer_byte_rate", None)])], false).unwrap();
        replay(&mut image, &removed.records);
        assert!(image.security().quotas.is_empty());
    }
}
