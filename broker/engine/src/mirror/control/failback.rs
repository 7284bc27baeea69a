//! What a failback needs to know about the cluster that has taken over.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use coord::CoordError;
use coord::metadata::MetadataImage;
use coord::metadata::decide::mirrors::{Failback, Link, Outcome, PeerSwitch};
use coord::metadata::mirror::{CopiedEntry, Definition, Mirror, Switch, topics_text};
use coord::mirror::{DIVERGED_SUFFIX, acls};
use coord::security::acl::{AclBinding, Permission, ResourceType};
use storage::{Offset, PartitionId, TopicIdPartition};

use super::alter::{Settings, cluster_id, connect, define, is_stopped, peer, selection, unusable};
use crate::mirror::MirrorHost;
use crate::mirror::source::{PeerTopic, Source, SourceCluster, SourceError};

const LOG_STARTS_TIMEOUT_TICKS: u32 = 10;

pub(super) async fn prepare<H: MirrorHost>(
    host: &Rc<H>,
    name: &str,
    own: Option<&Mirror>,
    settings: &Settings,
    found: &mut Outcome,
) -> Result<Failback, CoordError> {
    let status = own.map(|own| &own.status);
    let mut definition =
        define(status.map_or(&Definition::selecting_all(), |own| &own.definition), settings)?;
    let (source, cluster) = connect(host, &definition, status.map(|own| &*own.source_cluster_id)).await?;
    let mirror = match source.peer_mirror(name.to_owned(), true).await {
        Err(SourceError::Unsupported(_)) => None,
        mirror => mirror.map_err(unusable)?,
    };
    // A restore changes a cluster's id, but not those of its topics.
    let mirror = mirror.filter(|mirror| {
        mirror.source_cluster_id == cluster_id(&**host)
            || mirror.topics.iter().any(|topic| host.image().topic_by_id(topic.source_topic_id).is_some())
    });
    if let (None, Some(mirror)) = (own, &mirror) {
        definition =
            define(&Definition::selecting_all().with_settings(&mirror.settings)?.reversed(), settings)?;
    }
    let mut peer = peer(&**host, &cluster, mirror.as_ref());
    peer.producer_id_key = status.map_or(peer.producer_id_key, |own| own.producer_id_key);
    let peer_switch = match &mirror {
        None => PeerSwitch::NoMirror,
        Some(mirror) if is_stopped(mirror) => {
            let is_failover =
                [Switch::Failover, Switch::ConsistentFailover].map(Switch::name).contains(&&*mirror.switch);
            if is_failover && mirror.keeps_source { PeerSwitch::KeepsSource } else { PeerSwitch::Stopped }
        }
        Some(_) => PeerSwitch::NotStopped,
    };
    let (topics, copied) = mirror.map_or_else(Default::default, |mirror| (mirror.topics, mirror.copied));
    let log_starts = log_starts(host, &*source, &cluster, own, &topics).await;
    let (image, selection) = (host.image(), selection(&definition)?);
    found.warnings.extend(revoked_grants_warning(&image, &copied));
    let mut linked: BTreeSet<_> = topics.iter().map(|topic| topic.source_topic_id).collect();
    linked.extend(own.iter().flat_map(|own| own.topics.keys()));
    let unlinked = image
        .topics()
        .filter(|it| !linked.contains(&it.id) && selection.includes_topic(&it.name, it.is_internal()));
    if let names @ [_, ..] = &unlinked.map(|topic| &*topic.name).collect::<Vec<_>>()[..] {
        found.warnings.push(format!(
            "The other cluster has no copy of {}, which stay unchanged and writable here.",
            topics_text(names)
        ));
    }
    let links = topics.into_iter().map(|topic| Link {
        topic_id: topic.source_topic_id,
        peer_topic_id: topic.topic_id,
        fork_offsets: topic.fork_offsets,
    });
    Ok(Failback {
        own_generation: status.map(|own| own.generation),
        definition,
        peer,
        peer_switch,
        links: links.collect(),
        log_starts,
        copied,
        partition_counts: cluster.topics.iter().map(|topic| (topic.id, topic.leaders.len())).collect(),
    })
}

/// See [`Failback::log_starts`]. It omits the partitions that are unavailable.
async fn log_starts<H: MirrorHost>(
    host: &Rc<H>,
    source: &dyn Source,
    cluster: &SourceCluster,
    own: Option<&Mirror>,
    topics: &[PeerTopic],
) -> BTreeMap<TopicIdPartition, Offset> {
    let ids = |topic_id| (0..).map(move |index| TopicIdPartition::new(topic_id, PartitionId(index)));
    let at_forks = topics.iter().flat_map(|topic| ids(topic.topic_id).zip(&topic.log_starts));
    let mut starts: BTreeMap<_, _> = at_forks.filter_map(|(id, start)| Some((id, (*start)?))).collect();
    let own_links = own.iter().flat_map(|own| own.topics.values()).map(|link| link.source_topic_id);
    let linked: BTreeSet<_> = own_links.chain(topics.iter().map(|topic| topic.topic_id)).collect();
    let unknown: Vec<_> = (cluster.topics.iter().filter(|topic| linked.contains(&topic.id)))
        .flat_map(|topic| ids(topic.id).take(topic.leaders.len()))
        .filter(|id| !starts.contains_key(id))
        .collect();
    let timeout = LOG_STARTS_TIMEOUT_TICKS * host.mirrors().tick;
    if !unknown.is_empty()
        && let Some(Ok(ranges)) = host.timeout(timeout, source.log_ranges(unknown.clone())).await
    {
        starts.extend(
            unknown
                .into_iter()
                .zip(ranges)
                .filter_map(|(id, range)| Some((id, range.ok()?.log_start_offset))),
        );
    }
    starts
}

/// Names the grants that the other cluster has `copied`, and that were revoked here since.
fn revoked_grants_warning(image: &MetadataImage, copied: &[CopiedEntry]) -> Option<String> {
    let grants = copied.iter().filter_map(|entry| match entry {
        CopiedEntry::Acl(acl) if acl.permission == Permission::Allow => Some(acl),
        _ => None,
    });
    // A copy may be limited to one topic, or belong to the records that the other cluster has saved.
    let is_kept = |copy: &&AclBinding| {
        let name = &copy.resource_name;
        let origin = name.strip_suffix(DIVERGED_SUFFIX).filter(|_| copy.resource_type == ResourceType::Topic);
        let mut applied = std::iter::once(&**name)
            .chain(origin)
            .flat_map(|name| image.security().acls.for_resource(copy.resource_type, name));
        applied.any(|acl| {
            (&acl.principal, &acl.host, acl.operation, acl.permission)
                == (&copy.principal, &copy.host, copy.operation, copy.permission)
        })
    };
    let mut revoked = grants.filter(|acl| !is_kept(acl));
    let first = acls::text(revoked.next()?);
    Some(format!(
        "The other cluster still has grants that were revoked here ({}, such as {first}). They are copied back unless you remove them there.",
        revoked.count() + 1
    ))
}
