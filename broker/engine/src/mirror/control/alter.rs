//! AlterMirror: learns from the source what a command depends on, and submits the command.

use std::collections::BTreeSet;
use std::rc::Rc;

use coord::CoordError;
use coord::metadata::MetadataImage;
use coord::metadata::decide::mirrors::{Command, Link, Outcome, Peer, alter_mirror};
use coord::metadata::mirror::{
    Definition, Mirror, Phase, Problem, ProblemKind, SourceLocation, Switch, summarize, topics_text,
};
use coord::mirror::configs::CLEANUP_POLICY;
use coord::mirror::{ProducerIdMap, Selection};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use protocol::ErrorCode;
use protocol::messages::{AlterMirrorRequest, AlterMirrorResponse};

use super::failback;
use crate::controller::ControllerError;
use crate::controller::commands::submit;
use crate::mirror::source::{PeerMirror, Source, SourceCluster, SourceError};
use crate::mirror::{BoxedDecision, MirrorHost, sync};

/// The time that a command may spend on the source. A forwarded request may take a little longer.
const SOURCE_TIMEOUT_TICKS: u32 = 26;
/// The timeout of a check whose result is optional.
const PROBE_TIMEOUT_TICKS: u32 = 3;

pub(super) type Settings = [(String, String)];

/// Drops the source's error code, which would be mistaken for this cluster's.
pub(super) fn unusable(error: SourceError) -> CoordError {
    CoordError::InvalidConfig(format!("Cannot use the source: {error}"))
}

/// Executes a request on the active controller.
pub fn alter<'a, H: MirrorHost>(
    host: &'a Rc<H>,
    request: &'a AlterMirrorRequest<'_>,
) -> LocalBoxFuture<'a, AlterMirrorResponse<'static>> {
    let lines = |lines: Vec<String>| lines.into_iter().map(Into::into).collect();
    let respond = move |outcome: Result<Outcome, ControllerError>| match outcome {
        Ok(Outcome { effects, warnings }) => {
            AlterMirrorResponse { effects: lines(effects), warnings: lines(warnings), ..Default::default() }
        }
        Err(error) => AlterMirrorResponse {
            error_code: error.code().0,
            error_message: Some(error.to_string().into()),
            ..Default::default()
        },
    };
    execute(host, request).map(respond).boxed_local()
}

async fn execute<H: MirrorHost>(
    host: &Rc<H>,
    request: &AlterMirrorRequest<'_>,
) -> Result<Outcome, ControllerError> {
    let mut found = Outcome::default();
    let prepared =
        host.timeout(SOURCE_TIMEOUT_TICKS * host.mirrors().tick, prepare(host, request, &mut found)).await;
    let command = prepared
        .unwrap_or_else(|| Err(unusable(SourceError::Unreachable("it does not respond".to_owned()))))?;
    let (name, validate_only) = (request.name.to_string(), request.validate_only);
    let decide: BoxedDecision<_> = Box::new(move |image, _| {
        let mut decision = alter_mirror(image, &name, command)?;
        decision.records.retain(|_| !validate_only);
        Ok(decision)
    });
    let mut outcome = submit(host, decide).await?;
    outcome.effects.extend(found.effects);
    outcome.warnings.extend(found.warnings);
    Ok(outcome)
}

/// Builds the command, and adds what it learns on the way to `found`.
async fn prepare<H: MirrorHost>(
    host: &Rc<H>,
    request: &AlterMirrorRequest<'_>,
    found: &mut Outcome,
) -> Result<Command, CoordError> {
    let (name, own) = (&*request.name, host.image().mirrors().get(&request.name).cloned());
    let own = own.as_deref();
    let existing =
        || own.ok_or_else(|| CoordError::ResourceNotFound(format!("Mirror {name} does not exist.")));
    let settings: Vec<_> =
        request.settings.iter().map(|it| (it.name.to_string(), it.value.to_string())).collect();
    // A cluster that is restored from a backup must not reuse a generation.
    let min_generation = host.wall_clock_ms().0;
    let peer = Peer {
        cluster_id: request.peer_cluster_id.to_string(),
        producer_id_key: request.producer_id_key,
        generation: request.generation,
    };
    if matches!(&*request.action, "promote" | "failover") {
        let warning = |problem: &Problem| match problem.kind {
            ProblemKind::Sync | ProblemKind::TopicSkipped => Some(problem.message.clone()),
            ProblemKind::Trimmed => Some(format!(
                "Topic {} lacks records that were removed here during a drill, or by a repair or rebuild. The source keeps them.",
                problem.topic
            )),
            _ => None,
        };
        found.warnings.extend(existing()?.problems.iter().filter_map(warning));
    }
    if request.action == "failover" {
        found.warnings.extend(empty_policy_warning(&host.image(), existing()?));
    }
    if let Some(cut) =
        own.and_then(Mirror::usable_cut).filter(|_| request.is_consistent && request.validate_only)
    {
        let age_s = (host.wall_clock_ms().0 - cut.time_ms).max(0) / 1000;
        found
            .effects
            .push(format!("The cut is {age_s} s old. It does not advance while the source is idle."));
    }
    Ok(match &*request.action {
        "create" if own.is_some() => {
            return Err(CoordError::DuplicateResource(format!("Mirror {name} already exists.")));
        }
        "create" => create(host, name, &settings, found).await?,
        "update" => update(host, existing()?, &settings, found).await?,
        "pause" => Command::Pause,
        "resume" => Command::Resume,
        "promote" => {
            let reverse = define(&existing()?.status.definition.reversed(), &settings)?;
            check_reverse(host, &reverse, found).await?;
            check_fence(host, existing()?, found).await?;
            Command::Promote { reverse, min_generation }
        }
        "failover" => Command::Failover {
            is_consistent: request.is_consistent,
            keeps_source: request.keeps_source,
            min_generation,
        },
        "failback" => Command::Failback(failback::prepare(host, name, own, &settings, found).await?),
        "resync" => Command::Resync(request.topics.iter().map(|topic| topic.name.to_string()).collect()),
        "delete" => Command::Delete,
        "fence" => {
            let mut definition = define(&Definition::selecting_all(), &settings)?;
            if let (SourceLocation::Unknown, Some(own)) = (&definition.source, own) {
                definition.source = own.status.definition.source.clone();
            }
            let links = request.topics.iter().map(|topic| Link {
                topic_id: topic.topic_id,
                peer_topic_id: topic.peer_topic_id,
                fork_offsets: Vec::new(),
            });
            Command::Fence(definition, peer, links.collect())
        }
        "unfence" => Command::Unfence(peer),
        _ => return Err(CoordError::InvalidRequest("Unknown action for a mirror.".to_owned())),
    })
}

pub(super) fn cluster_id(host: &impl MirrorHost) -> String {
    protocol::uuid_text(host.image().cluster_id())
}

pub(super) fn define(base: &Definition, settings: &Settings) -> Result<Definition, CoordError> {
    let definition = base.with_settings(settings)?;
    selection(&definition).map(|_| definition)
}

pub(super) fn selection(definition: &Definition) -> Result<Selection, CoordError> {
    Selection::new(definition)
        .map_err(|reason| CoordError::InvalidConfig(format!("Invalid pattern {reason}")))
}

/// Connects to a source, and checks that it is another cluster.
pub(super) async fn connect<H: MirrorHost>(
    host: &Rc<H>,
    definition: &Definition,
    pinned_id: Option<&str>,
) -> Result<(Rc<dyn Source>, SourceCluster), CoordError> {
    let invalid = |message: String| Err(CoordError::InvalidConfig(message));
    if definition.source == SourceLocation::Unknown {
        return invalid("The other cluster's address is unknown. Pass it with --from.".to_owned());
    }
    let source = host.open_source(definition, pinned_id);
    let cluster = source.describe(None).await.map_err(unusable)?;
    if cluster.cluster_id == cluster_id(&**host) {
        return invalid("The source is this cluster, which cannot mirror itself.".to_owned());
    }
    if let Some(pinned_id) = pinned_id {
        check_cluster_id(&cluster, pinned_id)?;
    }
    Ok((source, cluster))
}

fn check_cluster_id(cluster: &SourceCluster, pinned_id: &str) -> Result<(), CoordError> {
    match cluster.cluster_id == pinned_id {
        true => Ok(()),
        false => Err(CoordError::InvalidConfig(format!(
            "These settings lead to another cluster, {}. The mirror's source is cluster {pinned_id}.",
            cluster.cluster_id
        ))),
    }
}

/// The other cluster, with what its `mirror` of this one knows.
pub(super) fn peer(host: &impl MirrorHost, cluster: &SourceCluster, mirror: Option<&PeerMirror>) -> Peer {
    let new_key = ProducerIdMap::new(&cluster.cluster_id, &cluster_id(host)).0;
    Peer {
        cluster_id: cluster.cluster_id.clone(),
        producer_id_key: mirror.map_or(new_key, |mirror| mirror.producer_id_key),
        generation: mirror.map_or(0, |mirror| mirror.generation),
    }
}

async fn create<H: MirrorHost>(
    host: &Rc<H>,
    name: &str,
    settings: &Settings,
    found: &mut Outcome,
) -> Result<Command, CoordError> {
    let definition = define(&Definition::selecting_all(), settings)?;
    let (source, cluster) = connect(host, &definition, None).await?;
    let (topics, problems) = sync::plan(host, &definition, &*source).await.map_err(unusable)?;
    let mirror = match source.peer_mirror(name.to_owned(), false).await {
        // Only a switch needs the permission to describe the source's mirrors.
        Err(SourceError::Unsupported(_) | SourceError::Rejected(..)) => None,
        mirror => mirror.map_err(unusable)?,
    };
    if mirror
        .as_ref()
        .is_some_and(|mirror| !is_stopped(mirror) || mirror.source_cluster_id != cluster_id(&**host))
    {
        return Err(CoordError::InvalidConfig(format!(
            "The source has a mirror named {name}, but a switch needs that name in both clusters. Choose another, or delete that mirror if it is no longer needed."
        )));
    }
    match topics.iter().map(String::as_str).collect::<Vec<_>>() {
        names if names.is_empty() => found.warnings.push("There is no topic to copy yet.".to_owned()),
        names => found.effects.push(format!("It creates read-only copies of {}.", topics_text(&names))),
    }
    found
        .warnings
        .extend(summarize(problems.into_iter().collect()).into_iter().map(|problem| problem.message));
    Ok(Command::Create(definition, peer(&**host, &cluster, mirror.as_ref())))
}

async fn update<H: MirrorHost>(
    host: &Rc<H>,
    own: &Mirror,
    settings: &Settings,
    found: &mut Outcome,
) -> Result<Command, CoordError> {
    let definition = define(&own.status.definition, settings)?;
    let mut cluster_id = own.status.source_cluster_id.clone();
    if definition.source != own.status.definition.source
        || define(&Definition::selecting_all(), settings).is_ok_and(|it| it.source != SourceLocation::Unknown)
    {
        // A restore changes a cluster's id, but not those of its topics.
        let is_restored = |cluster: &SourceCluster| {
            let ids: BTreeSet<_> = own.topics.values().map(|link| link.source_topic_id).collect();
            cluster.topics.iter().any(|topic| ids.contains(&topic.id))
        };
        let (_, cluster) = connect(host, &definition, None).await?;
        if !is_restored(&cluster) {
            check_cluster_id(&cluster, &cluster_id)?;
        }
        cluster_id = cluster.cluster_id;
    }
    let (image, selection) = (host.image(), selection(&definition)?);
    let names = own.topics.keys().filter_map(|id| Some(&*image.topic_by_id(*id)?.name));
    let unselected: Vec<_> = names.filter(|name| !selection.includes_topic(name, false)).collect();
    if !unselected.is_empty() {
        found.warnings.push(format!(
            "The selection omits {}, but existing copies stay mirrored until they are deleted.",
            topics_text(&unselected)
        ));
    }
    Ok(Command::Update(definition, cluster_id))
}

/// A failover keeps the empty policy of a copy whose change from `compact` to `delete` is withheld.
fn empty_policy_warning(image: &MetadataImage, mirror: &Mirror) -> Option<String> {
    let topics = mirror.topics.keys().filter_map(|id| image.topic_by_id(*id));
    let topics = topics.filter(|topic| topic.configs.get(CLEANUP_POLICY).is_some_and(|it| it.is_empty()));
    let names: Vec<_> = topics.map(|topic| &*topic.name).collect();
    (!names.is_empty()).then(|| {
        format!(
            "No records of {} will expire, because cleanup.policy is empty. Unless that is intended, set it and the retention with 'brokerctl topic alter' after the failover.",
            topics_text(&names)
        )
    })
}

/// Fails if the source denies a dry run of a switch, and warns if it has none. Any other error is left to the
/// promotion, which retries.
async fn check_fence<H: MirrorHost>(
    host: &Rc<H>,
    own: &Mirror,
    found: &mut Outcome,
) -> Result<(), CoordError> {
    let source = host.open_source(&own.status.definition, Some(&own.status.source_cluster_id));
    let name = own.name.clone().into();
    let request =
        AlterMirrorRequest { name, action: "fence".into(), validate_only: true, ..Default::default() };
    match host.timeout(PROBE_TIMEOUT_TICKS * host.mirrors().tick, source.alter_peer_mirror(request)).await {
        Some(Err(denied @ SourceError::Rejected(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, _))) => {
            Err(unusable(denied))
        }
        Some(Err(SourceError::Unsupported(_))) => {
            found.warnings.push(
                "The source is Kafka, or has not finalized release 0.4.0, so it is not made read-only and does not become a mirror. Stop its producers: the promotion completes once it is quiet."
                    .to_owned(),
            );
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Checks that the address for the source's mirror leads to this cluster. Only the source may be able to reach it.
async fn check_reverse<H: MirrorHost>(
    host: &Rc<H>,
    reverse: &Definition,
    found: &mut Outcome,
) -> Result<(), CoordError> {
    if reverse.source == SourceLocation::Unknown {
        return Ok(());
    }
    let source = host.open_source(reverse, None);
    match host.timeout(PROBE_TIMEOUT_TICKS * host.mirrors().tick, source.describe(Some(Vec::new()))).await {
        Some(Ok(cluster)) if cluster.cluster_id == cluster_id(&**host) => {}
        Some(Ok(cluster)) => {
            let id = cluster.cluster_id;
            return Err(CoordError::InvalidConfig(format!(
                "--reverse-from leads to cluster {id}, not to this one."
            )));
        }
        failed => {
            let cause =
                failed.and_then(Result::err).map_or("no response".to_owned(), |error| error.to_string());
            found
                .warnings
                .push(format!("This cluster cannot confirm that --reverse-from leads to it: {cause}"));
        }
    }
    Ok(())
}

pub(super) fn is_stopped(mirror: &PeerMirror) -> bool {
    mirror.state == Phase::Stopped(Switch::Failover).name()
}
