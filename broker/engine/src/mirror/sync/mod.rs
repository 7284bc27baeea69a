//! Makes a mirror's topics, configs, ACLs, quotas and schemas follow its source, on the active controller.
//!
//! - `topics`: the topics to copy, their partitions and configs; `cleanup`: when those may delete records;
//! - `access`: ACLs, quotas and users; `schemas`: the schema registry.
//!
//! A copy is created only after its ACLs are committed. Each decision checks again that the mirror still copies.

mod access;
mod cleanup;
mod schemas;
mod topics;

use std::collections::BTreeSet;
use std::rc::Rc;

use coord::metadata::decide::TieringRules;
use coord::metadata::mirror::{Definition, Problem, ProblemKind};
use coord::mirror::access::Enforcement;
pub(super) use schemas::on_stopping;
pub use schemas::{SchemaJob, SchemaOutcome};

use super::source::{Source, SourceError};
use super::{BoxedDecision, MirrorHost};
use crate::controller::commands::submit;

/// A bucket is reported once its newest restore point is this many intervals old.
const MISSED_POINTS_MAX: i64 = 5;
/// Allows for the time that a point takes, and for clock skew.
const POINT_INTERVAL_MS_MIN: i64 = 6_000;

/// The settings of this cluster that copies depend on.
#[derive(Debug, Clone, Copy)]
pub struct LocalRules {
    pub tiering: TieringRules,
    /// A copy has at least this many replicas, given enough brokers.
    pub default_replication_factor: usize,
    pub enforcement: Enforcement,
}

/// A committed change that a mirror has made, for the audit log.
#[derive(Debug, Clone)]
pub struct SyncChange {
    /// The request that would make the same change.
    pub operation: &'static str,
    pub resource_type: &'static str,
    pub resource: String,
    /// The changed values by name; `None` for a removed one.
    pub values: Vec<(String, Option<String>)>,
}

/// What a mirror's task remembers between passes.
#[derive(Default)]
pub(super) struct Sync {
    schemas: schemas::Follower,
    /// Whether the latest complete pass could not import all schemas.
    pub lacks_schemas: bool,
    /// Whether the latest pass has withheld a change of a topic's configs.
    pub withholds_configs: bool,
    /// A copy whose configs the latest pass could not compare with the source's.
    pub undescribed_topic: Option<String>,
}

/// One pass over a mirror, or over a definition that is being checked.
struct Pass<'a, H> {
    host: &'a Rc<H>,
    /// Empty if nothing may be changed.
    name: &'a str,
    definition: &'a Definition,
    source: &'a dyn Source,
    problems: Vec<Problem>,
}

impl<H: MirrorHost> Pass<'_, H> {
    fn report(&mut self, kind: ProblemKind, topic: &str, message: impl ToString) {
        self.problems.push(Problem::new(kind, topic, message));
    }

    fn skip(&mut self, topic: &str, cause: &str) {
        let message = format!("Topic {topic} is not mirrored: {}.", cause.trim_end_matches('.'));
        self.report(ProblemKind::TopicSkipped, topic, message);
    }

    /// Commits a decision, or reports why `what` cannot be copied.
    async fn commit<R: Send + 'static>(&mut self, what: &str, decide: BoxedDecision<R>) -> Option<R> {
        let outcome = submit(self.host, decide).await;
        outcome
            .inspect_err(|error| self.report(ProblemKind::Sync, "", format!("Cannot copy {what}: {error}")))
            .ok()
    }

    /// Reports an error of the source that does not affect the rest of the pass.
    fn tolerate<T>(
        &mut self,
        result: Result<T, SourceError>,
        kind: ProblemKind,
        consequence: &str,
    ) -> Result<Option<T>, SourceError> {
        match result {
            Err(error @ SourceError::Rejected(..)) => {
                self.report(kind, "", format!("{consequence}: {error}"));
                Ok(None)
            }
            Err(SourceError::Unsupported(_)) => Ok(None),
            result => result.map(Some),
        }
    }
}

impl Sync {
    /// Makes one pass, and returns all that does not follow the source.
    pub(super) async fn run<H: MirrorHost>(
        &mut self,
        host: &Rc<H>,
        mirror: &str,
        source: &dyn Source,
    ) -> Result<Vec<Problem>, SourceError> {
        let Some(mirror) = host.image().mirrors().get(mirror).cloned() else { return Ok(Vec::new()) };
        if !mirror.status.phase.is_copying() {
            return Ok(Vec::new());
        }
        let (name, definition) = (&mirror.name, &mirror.status.definition);
        let mut pass = Pass { host, name, definition, source, problems: Vec::new() };
        let status = pass.compacted_status(&mirror).await;
        let cluster = source.describe(None).await?;
        if let Some((time_ms, interval_ms)) = cluster.point_ms
            && host.wall_clock_ms().0 - time_ms > MISSED_POINTS_MAX * interval_ms.max(POINT_INTERVAL_MS_MIN)
        {
            let text = "The bucket has no recent complete restore point, so the lag is unknown. Check the source's \
                        health, or fail over if it is lost.";
            pass.report(ProblemKind::Source, "", text);
        }
        let mut survey = pass.survey(&cluster).await?;
        // Listed after the topics, so that it has the ACLs that a new topic had when it was created.
        let acls = pass.list_acls().await;
        match pass.tolerate(acls, ProblemKind::Sync, "ACLs do not follow the source")? {
            Some(None) => {}
            Some(Some(acls)) => pass.protect(acls, &mut survey).await,
            None => pass
                .withhold(&mut survey, "the source's ACLs cannot be listed. Allow that, or use --no-access"),
        }
        let live: BTreeSet<_> =
            survey.linked.iter().chain(&survey.new).map(|topic| topic.source.id).collect();
        self.undescribed_topic =
            survey.linked.iter().find(|it| !it.is_described).map(|it| it.source.name.clone());
        self.withholds_configs = pass.withhold_configs(&mut survey.linked).await;
        pass.allow_compaction(&survey.linked, &status).await;
        pass.follow_topics(survey).await;
        pass.follow_quotas().await?;
        pass.compare_users().await?;
        if definition.copies_schemas {
            let foreign = cluster
                .topics
                .iter()
                .find(|topic| topic.name == coord::names::FOREIGN_SCHEMAS_TOPIC && live.contains(&topic.id));
            self.lacks_schemas = !self.schemas.follow(&mut pass, foreign).await?;
        }
        Ok(pass.problems)
    }
}

/// The topics that a new mirror would copy, and the problems that it would have. Changes nothing.
pub(super) async fn plan<H: MirrorHost>(
    host: &Rc<H>,
    definition: &Definition,
    source: &dyn Source,
) -> Result<(Vec<String>, Vec<Problem>), SourceError> {
    let mut pass = Pass { host, name: "", definition, source, problems: Vec::new() };
    let cluster = source.describe(None).await?;
    let mut survey = pass.survey(&cluster).await?;
    if let Some(acls) = pass.list_acls().await? {
        let plan = coord::mirror::access::follow_acls(&host.image(), None, &pass.acl_source(acls, &survey));
        pass.withhold_exposed(plan, &mut survey);
    }
    let names = survey.new.iter().map(|topic| topic.source.name.clone()).collect();
    pass.compare_users().await?;
    if definition.copies_schemas {
        schemas::check_access(&mut pass).await?;
    }
    Ok((names, pass.problems))
}
