//! The changes that make a mirror's ACLs and quotas follow its source.
//!
//! A mirror changes and removes only the entries that it owns. An empty listing removes no ACL: the source may
//! have lost its metadata, and the copies must stay protected.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use super::acls::{self, Acls, PLACEHOLDER, Transfer};
use crate::config::ROLE_DIVERGED;
use crate::metadata::decide::create_acls;
use crate::metadata::decide::mirrors::{
    AccessChange, acls_of_other_topics, diverged_acls, diverged_topic_name,
};
use crate::metadata::mirror::{AccessScope, CopiedEntry, Mirror, Problem, ProblemKind};
use crate::metadata::{MetadataImage, TopicImage};
use crate::security::acl::{AclBinding, PatternType, Permission, ResourceType};
use crate::security::quotas::{QuotaEntity, QuotaKey};

/// How this cluster's brokers authorize requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Enforcement {
    /// They have no authorizer.
    None,
    /// `allow.everyone.if.no.acl.found` is set.
    OpenWithoutAcls,
    ClosedWithoutAcls,
}

/// The ACLs of a source that has an authorizer, and what they must protect.
#[derive(Debug, Clone)]
pub struct AclSource {
    pub acls: Acls,
    pub scope: AccessScope,
    pub enforcement: Enforcement,
    /// The copies whose source topics exist, and the topics that are about to be copied.
    pub topics: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub struct AclPlan {
    /// No prefix of them allows what both the old and the new ACLs forbid.
    pub changes: Vec<AccessChange>,
    /// The topics on which this cluster may allow what the source forbids, with the cause and the remedy.
    pub exposed: BTreeMap<String, String>,
    pub problems: Vec<Problem>,
}

impl AclPlan {
    /// Adds a notice about `acls`, if there are any.
    fn note<'a>(&mut self, acls: impl IntoIterator<Item = &'a AclBinding>, finding: &str, advice: &str) {
        let mut acls = acls.into_iter();
        if let Some(first) = acls.next() {
            let text = format!("{finding} ({}, such as {}). {advice}.", acls.count() + 1, acls::text(first));
            self.problems.push(Problem::new(ProblemKind::Notice, "", text));
        }
    }
}

/// Plans the ACLs of `mirror`, which is `None` before it is created.
pub fn follow_acls(image: &MetadataImage, mirror: Option<&Mirror>, source: &AclSource) -> AclPlan {
    let mut plan = AclPlan::default();
    if source.enforcement == Enforcement::None {
        let cause = "the source has an authorizer, but this cluster has none, so the records would be less protected \
                     here. Enable the authorizer, or use --no-access";
        plan.exposed = source.topics.iter().map(|topic| (topic.clone(), cause.to_owned())).collect();
        return plan;
    }
    let local: Acls = image.security().acls.iter().cloned().collect();
    let owned: Acls = mirror.into_iter().flat_map(owned_acls).cloned().collect();
    let others = image.mirrors().iter().filter(|other| mirror.is_none_or(|mirror| mirror.name != other.name));
    let shared: Acls = others.flat_map(|other| owned_acls(other)).cloned().collect();
    let live: Vec<&str> = source.topics.iter().map(String::as_str).collect();
    let orphans = orphans(image, mirror, &owned, &source.topics);

    let mut desired = match source.scope {
        AccessScope::None => return plan,
        AccessScope::Topics => acls::narrowed(&source.acls, &[&live[..], &orphans].concat()),
        AccessScope::All => {
            source.acls.iter().filter(|acl| acl.resource_type != ResourceType::Cluster).cloned().collect()
        }
        AccessScope::Cluster => source.acls.clone(),
    };
    // A new grant must not open this cluster's own topics, so it is limited to the copies.
    let index = acls::index(&source.acls);
    let is_copy =
        |topic: &TopicImage| source.topics.contains(&*topic.name) || orphans.contains(&&*topic.name);
    let mut too_wide = acls_of_other_topics(image, &index, &is_copy);
    too_wide.retain(|acl| acl.permission == Permission::Allow);
    plan.note(
        too_wide.intersection(&owned),
        "Copied grants also apply to topics that were later created in this cluster",
        "Add denials if that is not intended",
    );
    too_wide.retain(|acl| !local.contains(acl) && desired.remove(acl));
    desired.extend(acls::narrowed(&too_wide, &live));
    plan.note(
        &too_wide,
        "Grants would also apply to this cluster's own topics",
        "They are copied only for the mirrored topics",
    );
    let is_unowned = |acl: &&AclBinding| !owned.contains(acl) && !shared.contains(acl);
    plan.note(
        desired.intersection(&local).filter(is_unowned).filter(|acl| acl.permission == Permission::Allow),
        "This cluster already had some of the source's grants, so they stay if the source revokes them",
        "Remove them here, and the mirror copies them",
    );
    // The records that a resync has saved stay as protected as their topic.
    for topic in live.iter().filter_map(|name| image.topic(name)) {
        let saved = image.topic(&diverged_topic_name(topic));
        if saved.is_some_and(|saved| saved.mirror_role() == Some(ROLE_DIVERGED)) {
            desired.extend(diverged_acls(&index, topic).into_iter().map(|(acl, _)| acl));
        }
    }
    let is_revoked = |acl: &&AclBinding| !desired.contains(acl) && !source.acls.contains(acl);
    let revoked: Acls = owned.iter().filter(is_revoked).cloned().collect();
    // After a change of the scope, the source may still have an ACL that is no longer selected.
    desired.extend(owned.intersection(&source.acls).cloned());
    // The source's ACLs do not apply to a topic that it no longer has.
    desired.extend(
        acls::narrowed(&revoked, &orphans).into_iter().filter(|acl| acl.permission == Permission::Deny),
    );
    if source.acls.is_empty() {
        desired.extend(owned.intersection(&local).cloned());
        if revoked.iter().any(|acl| acl.principal != PLACEHOLDER && local.contains(acl)) {
            let text = "The source lists no ACLs, so the copied ones are kept. If they were revoked, remove them with \
                        'brokerctl acl remove'.";
            plan.problems.push(Problem::new(ProblemKind::Notice, "", text));
        }
    }

    // The owned ACLs are decided again, so that a grant is withdrawn once a rejected denial restricts it.
    let kept = local.iter().filter(|acl| !owned.contains(acl) || shared.contains(acl));
    let mut transfer = Transfer { desired, target: kept.cloned().collect(), ..Transfer::default() };
    let Ok(()) = transfer.run(&mut |batch| Ok::<_, Infallible>(rejection(image, batch)));
    for (acl, reason) in &transfer.omitted {
        let text = format!("Cannot copy the ACL {}: {reason}. Correct it in the source.", acls::text(acl));
        plan.problems.push(Problem::new(ProblemKind::Sync, "", text));
    }
    if !transfer.omitted.is_empty() {
        let cause = "an ACL of the source cannot be copied, so the records would be less protected here. Correct it \
                     in the source, or add it here for all hosts";
        let exposed = live.iter().filter(|topic| transfer.exposes(topic));
        plan.exposed = exposed.map(|topic| ((*topic).to_owned(), cause.to_owned())).collect();
    }
    let Transfer { desired, mut target, .. } = transfer;
    let (index, mut unprotected, mut wider) = (acls::index(&target), Vec::new(), BTreeSet::new());
    for topic in live.iter().chain(&orphans) {
        let mut applied = index.for_resource(ResourceType::Topic, topic).peekable();
        if applied.peek().is_none() && source.enforcement == Enforcement::OpenWithoutAcls {
            unprotected.push(*topic);
        }
        let is_local_grant = |acl: &&AclBinding| {
            acl.permission == Permission::Allow && !desired.contains(acl) && !source.acls.contains(acl)
        };
        wider.extend(applied.filter(is_local_grant).filter(|_| source.topics.contains(*topic)));
    }
    // The source does not reveal whether it allows access to a topic without ACLs.
    target.extend(
        unprotected.iter().map(|topic| acls::placeholder(ResourceType::Topic, PatternType::Literal, topic)),
    );
    if let Some(first) = unprotected.first() {
        let text = format!(
            "Topics without ACLs in the source ({}, such as {first}) get a DENY for {PLACEHOLDER}, so that \
             allow.everyone.if.no.acl.found does not open them here. To allow access, add ACLs for them.",
            unprotected.len()
        );
        plan.problems.push(Problem::new(ProblemKind::Notice, "", text));
    }
    plan.note(
        wider,
        "This cluster's own ACLs allow access to copies that the source's may not",
        "The mirror does not remove them",
    );

    let is_claimed = |acl: &&AclBinding| {
        !local.contains(acl) || desired.contains(acl) && shared.contains(acl) && !owned.contains(acl)
    };
    let is_released =
        |acl: &&AclBinding| !target.contains(acl) || shared.contains(acl) && !desired.contains(acl);
    let added = target.iter().filter(is_claimed).map(|acl| (acl, true));
    let mut changes: Vec<_> = added.chain(owned.iter().filter(is_released).map(|acl| (acl, false))).collect();
    changes.sort_by_key(|(acl, is_added)| match (acl.permission, is_added) {
        (Permission::Deny, true) => 0,
        (Permission::Deny, false) => 3,
        // An added grant may be the only ACL that keeps a resource closed.
        (_, true) => 1,
        (_, false) => 2,
    });
    plan.changes =
        changes.into_iter().map(|(acl, is_added)| AccessChange::Acl(acl.clone(), is_added)).collect();
    plan
}

fn owned_acls(mirror: &Mirror) -> impl Iterator<Item = &AclBinding> {
    mirror.copied.iter().filter_map(|entry| match entry {
        CopiedEntry::Acl(acl) => Some(acl),
        _ => None,
    })
}

/// The local topics that the mirror has protected, but whose source topics are not among `live`.
fn orphans<'a>(
    image: &'a MetadataImage,
    mirror: Option<&Mirror>,
    owned: &Acls,
    live: &BTreeSet<String>,
) -> Vec<&'a str> {
    let linked =
        mirror.into_iter().flat_map(|mirror| mirror.topics.keys()).filter_map(|id| image.topic_by_id(*id));
    let named = owned
        .iter()
        .filter(|acl| (acl.resource_type, acl.pattern_type) == (ResourceType::Topic, PatternType::Literal))
        .filter_map(|acl| image.topic(&acl.resource_name));
    let names: BTreeSet<&str> = linked.chain(named).map(|topic| &*topic.name).collect();
    names.into_iter().filter(|name| !live.contains(*name)).collect()
}

/// The reason why this cluster rejects one of the ACLs.
fn rejection(image: &MetadataImage, acls: &[AclBinding]) -> Option<String> {
    let created = create_acls(image, acls.iter().cloned().map(Ok).collect());
    created
        .and_then(|decision| decision.reply.into_iter().collect::<Result<(), _>>())
        .err()
        .map(|e| e.to_string())
}

/// Plans the quotas of `mirror`. A quota that it does not own keeps its value.
pub fn follow_quotas(
    image: &MetadataImage,
    mirror: &Mirror,
    source: &BTreeMap<(QuotaEntity, QuotaKey), f64>,
) -> (Vec<AccessChange>, Vec<Problem>) {
    let (mut changes, mut problems) = (Vec::new(), Vec::new());
    for ((entity, key), value) in source {
        let current = image.security().quotas.get(entity, *key);
        let is_owned = mirror.copied.contains(&CopiedEntry::Quota(entity.clone(), *key));
        if current == Some(*value) || current.is_some() && !is_owned {
            continue;
        }
        match key.check(entity, *value) {
            Ok(()) => changes.push(AccessChange::Quota(entity.clone(), *key, Some(*value))),
            Err(error) => {
                let text =
                    format!("Cannot copy the quota {} of {}: {error}", key.name(), entity_text(entity));
                problems.push(Problem::new(ProblemKind::Sync, "", text));
            }
        }
    }
    for entry in mirror.copied.iter() {
        if let CopiedEntry::Quota(entity, key) = entry
            && !source.contains_key(&(entity.clone(), *key))
        {
            changes.push(AccessChange::Quota(entity.clone(), *key, None));
        }
    }
    (changes, problems)
}

/// `user ann, client-id (default)`
pub fn entity_text(entity: &QuotaEntity) -> String {
    let parts = entity.parts().map(|(kind, name)| format!("{kind} {}", name.unwrap_or("(default)")));
    parts.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::metadata::MetadataRecord;
    use crate::metadata::decide::mirrors::copy_access;
    use crate::metadata::mirror::{MirrorChange, MirrorStatus, Phase};
    use crate::mirror::acls::tests::acls;

    const CLOSED: &str = "DENY ALL t brokerctl-migrate-placeholder *";

    /// A cluster with the mirrors `a` and `b`, and its own ACLs.
    fn cluster(own: &[&str]) -> MetadataImage {
        let status = Arc::new(MirrorStatus {
            definition: Default::default(),
            source_cluster_id: String::new(),
            producer_id_key: 1,
            phase: Phase::Mirroring,
            generation: 0,
            keeps_source: false,
            reverse: None,
        });
        let mut image = MetadataImage::new();
        let mirrors = ["a", "b"].map(|name| MirrorChange::Status(Arc::clone(&status)).record(name));
        let own = acls(own)
            .into_iter()
            .map(|entry| MetadataRecord::AccessControlEntry { entry, is_removed: false });
        image.replay_all(&mirrors.into_iter().chain(own).collect::<Vec<_>>()).unwrap();
        image
    }

    /// Follows a source with the topic `t`. Returns the cluster's ACLs, and whether the topic is exposed.
    fn follow(image: &mut MetadataImage, name: &str, source: &[&str]) -> (Acls, bool) {
        let (scope, enforcement) = (AccessScope::All, Enforcement::OpenWithoutAcls);
        let source = AclSource { acls: acls(source), scope, enforcement, topics: ["t".to_owned()].into() };
        let plan =
            |image: &MetadataImage| follow_acls(image, image.mirrors().get(name).map(Arc::as_ref), &source);
        image.replay_all(&copy_access(image, name, plan(image).changes).unwrap().records).unwrap();
        let next = plan(image);
        assert_eq!(next.changes, []);
        (image.security().acls.iter().cloned().collect(), !next.exposed.is_empty())
    }

    #[test]
    fn only_copied_acls_are_revoked_and_never_by_an_empty_listing() {
        let (own, copied, other) = ("ALLOW READ t ann *", "DENY READ t eve *", "ALLOW READ u bob *");
        let mut image = cluster(&[own]);
        assert_eq!(follow(&mut image, "a", &[own, copied]).0, acls(&[own, copied]));
        assert_eq!(follow(&mut image, "a", &[]).0, acls(&[own, copied]));
        assert_eq!(follow(&mut image, "a", &[other]).0, acls(&[own, other]));
    }

    #[test]
    fn a_grant_whose_revocation_would_not_follow_is_reported() {
        let grant = "ALLOW READ t ann *";
        let notices = |own: &[&str]| {
            let (scope, enforcement) = (AccessScope::All, Enforcement::ClosedWithoutAcls);
            let source =
                AclSource { acls: acls(&[grant]), scope, enforcement, topics: ["t".to_owned()].into() };
            follow_acls(&cluster(own), None, &source).problems
        };
        assert_eq!(notices(&[]), []);
        assert!(notices(&[grant])[0].message.contains("stay if the source revokes them"));
    }

    #[test]
    fn a_copy_without_acls_stays_closed() {
        let (grant, other, mut image) = ("ALLOW READ t ann *", "ALLOW READ u bob *", cluster(&[]));
        assert_eq!(follow(&mut image, "a", &[]).0, acls(&[CLOSED]));
        assert_eq!(follow(&mut image, "a", &[grant]).0, acls(&[grant]));
        assert_eq!(follow(&mut image, "a", &[other]).0, acls(&[CLOSED, other]));
    }

    #[test]
    fn a_grant_is_withdrawn_once_a_rejected_denial_restricts_it() {
        let (grant, denial, mut image) = ("ALLOW READ t * *", "DENY READ t eve laptop", cluster(&[]));
        follow(&mut image, "a", &[grant]);
        assert_eq!(follow(&mut image, "a", &[grant, denial]), (acls(&[CLOSED]), false));
        assert!(follow(&mut cluster(&[grant]), "a", &[grant, denial]).1);
    }

    #[test]
    fn an_acl_of_two_mirrors_stays_until_both_sources_revoke_it() {
        let (denial, grant, mut image) = ("DENY READ * eve *", "ALLOW READ t * *", cluster(&[]));
        follow(&mut image, "a", &[denial, grant]);
        follow(&mut image, "b", &[denial, grant]);
        assert_eq!(follow(&mut image, "a", &[grant]).0, acls(&[denial, grant]));
        assert_eq!(follow(&mut image, "b", &[grant]).0, acls(&[grant]));
    }
}
