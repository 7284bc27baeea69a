//! Keeps one of the two clusters writable: fences the source, watches it after a switch, and turns a fenced
//! cluster into a mirror after a promotion.

use std::collections::BTreeSet;

use coord::metadata::decide::mirrors::Progress;
use coord::metadata::mirror::{Mirror, Phase, Problem, ProblemKind, SourceLocation, Switch, topics_text};
use protocol::ErrorCode;
use protocol::messages::alter_mirror::{AlterMirrorRequest, AlteredMirrorTopic, MirrorSetting};

use super::driver::{Check, Driver};
use super::{LOGGER, alter};
use crate::mirror::source::{PeerMirror, SourceError};
use crate::mirror::{MirrorHost, steps};

/// The longest interval between two checks of the other cluster.
const WATCH_INTERVAL_TICKS_MAX: u32 = 5;
/// The longest interval at which open transactions of fenced topics are looked for.
const ABORT_INTERVAL_TICKS_MAX: u32 = 60;

impl<H: MirrorHost> Driver<H> {
    fn request(&self, action: &'static str) -> AlterMirrorRequest<'static> {
        AlterMirrorRequest {
            name: self.name.clone().into(),
            action: action.into(),
            peer_cluster_id: alter::cluster_id(&*self.host).into(),
            generation: self.status.generation,
            producer_id_key: self.status.producer_id_key,
            ..Default::default()
        }
    }

    /// Makes the source's topics reject producers.
    pub(super) async fn fence(&self, mirror: &Mirror) -> Result<(), SourceError> {
        let reverse = self.status.reverse.clone().filter(|_| self.status.phase == Phase::Promoting);
        let settings = reverse.unwrap_or_else(|| self.status.definition.reversed()).settings().into_iter();
        let settings = settings.map(|(name, value)| MirrorSetting {
            name: name.into(),
            value: value.into(),
            ..Default::default()
        });
        let image = self.host.image();
        let topics = mirror.topics.iter().map(|(id, link)| AlteredMirrorTopic {
            name: image.topic_by_id(*id).map_or("", |topic| &topic.name).to_owned().into(),
            topic_id: link.source_topic_id,
            peer_topic_id: *id,
            ..Default::default()
        });
        let request = AlterMirrorRequest {
            settings: settings.collect(),
            topics: topics.collect(),
            ..self.request("fence")
        };
        drop(image);
        self.source.alter_peer_mirror(request).await
    }

    /// Undoes the fence of a canceled promotion.
    pub(super) async fn unfence(&self) {
        loop {
            let outcome = match self.source.alter_peer_mirror(self.request("unfence")).await {
                Err(
                    SourceError::Unsupported(_) | SourceError::Rejected(ErrorCode::INVALID_UPDATE_VERSION, _),
                ) => Ok(()),
                // The fence was probably denied too.
                Err(denied @ SourceError::Rejected(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, _)) => {
                    self.peer().await.and_then(|peer| match peer {
                        Some(peer) if peer.state == Phase::Fenced.name() => Err(denied),
                        _ => Ok(()),
                    })
                }
                outcome => outcome,
            };
            if self.report_call(Check::Switch, outcome).is_some() {
                self.advance(Progress::Resumed).await;
            }
            self.host.sleep(self.ticks(1) / 2).await;
        }
    }

    /// The other cluster's mirror of this name.
    async fn peer(&self) -> Result<Option<PeerMirror>, SourceError> {
        self.source.peer_mirror(self.name.clone(), false).await
    }

    /// Fences the source of a failover, and then reports whether both clusters accept producers.
    pub(super) async fn watch_source(&self, switch: Switch) {
        if self.status.definition.source == SourceLocation::Unknown {
            return self.report(Check::Switch, Vec::new());
        }
        let (name, mut delay) = (&self.name, self.ticks(1) / 4);
        let needs_fence = switch != Switch::Promote && !self.status.keeps_source;
        let both_writable = |message| Problem::new(ProblemKind::BothWritable, "", message);
        while let Some(mirror) = self.mirror() {
            let outcome = match needs_fence {
                true => self.settle(&mirror).await,
                false => self.find_writable(&mirror).await,
            };
            let outcome = match outcome {
                Err(SourceError::Unsupported(_)) => self.find_later_records(&mirror).await,
                outcome => outcome,
            };
            let problems = match (outcome, self.status.unconfirmed_source(name).filter(|_| needs_fence)) {
                (Ok(message), _) => message.map(both_writable).into_iter().collect(),
                (Err(error), Some(Problem { message, .. })) => {
                    vec![both_writable(format!("{message} The last attempt: {error}"))]
                }
                // The last result still applies.
                (Err(_), None) => {
                    mirror.problems.iter().filter(|it| it.kind != ProblemKind::Notice).cloned().collect()
                }
            };
            self.report(Check::Switch, problems);
            self.report(Check::Leaders, self.loss_notices(&mirror));
            self.host.sleep(delay).await;
            delay = (delay * 2).min(self.ticks(WATCH_INTERVAL_TICKS_MAX));
        }
    }

    /// Points to the former source for the copied records that this cluster has lost.
    fn loss_notices(&self, mirror: &Mirror) -> Vec<Problem> {
        let image = self.host.image();
        let notices = mirror.partitions().filter_map(|(id, partition)| {
            let (lost, fork) = (partition.lost.as_ref()?, partition.fork_offset()?);
            let message = format!(
                "A repair or a rebuild removed records of partition {} between offsets {} and {}. The former source may still have them.",
                id.partition, lost.start, lost.end.0 - 1
            );
            let topic = image.topic_by_id(id.topic_id).filter(|_| lost.start < fork)?;
            Some(Problem::new(ProblemKind::Notice, &topic.name, message))
        });
        notices.collect()
    }

    async fn settle(&self, mirror: &Mirror) -> Result<Option<String>, SourceError> {
        match self.fence(mirror).await {
            Ok(()) | Err(SourceError::Rejected(ErrorCode::INVALID_UPDATE_VERSION, _)) => {
                self.advance(Progress::SourceSettled).await;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Describes the topics that accept producers in the source too.
    async fn find_writable(&self, mirror: &Mirror) -> Result<Option<String>, SourceError> {
        let peer = self.peer().await?;
        let ids = mirror.topics.values().map(|link| link.source_topic_id);
        let mut open: BTreeSet<_> = ids.collect();
        for topic in peer.iter().flat_map(|peer| &peer.topics).filter(|topic| !topic.is_writable) {
            open.remove(&topic.topic_id);
        }
        if open.is_empty() {
            return Ok(None);
        }
        let cluster = self.source.describe(Some(open.iter().copied().collect())).await?;
        let names: Vec<_> = cluster
            .topics
            .iter()
            .filter(|topic| open.contains(&topic.id))
            .map(|topic| &*topic.name)
            .collect();
        let (failback, failover) = ["failback", "failover"]
            .map(|action| format!("'brokerctl mirror {action} {}'", self.name))
            .into();
        let advice = if peer.is_some_and(|peer| peer.generation > self.status.generation) {
            format!("To end its drill, run {failback} there. To let it take over, run {failover} there")
        } else if self.status.phase.switch() == Some(Switch::Promote) {
            format!("To use only this one, run {failback} there")
        } else {
            format!("To keep using that one, run {failback} here. To use this one, run {failover} here")
        };
        Ok((!names.is_empty()).then(|| {
            format!(
                "Both this cluster and cluster {} accept producers for {}. {advice}. A failback keeps its cluster's own records in TOPIC.diverged.",
                self.status.source_cluster_id,
                topics_text(&names)
            )
        }))
    }

    pub(super) fn fenced_problem(&self) -> Problem {
        let (name, peer) = (&self.name, &self.status.source_cluster_id);
        let message = format!(
            "Cluster {peer} takes over or has taken over, so the topics reject producers, and nothing is copied. 'brokerctl mirror failback {name} --from ADDRESS' copies from it. If it is gone for good, 'brokerctl mirror failover {name} --keep-source' makes the topics writable."
        );
        Problem::new(ProblemKind::NotWritable, "", message)
    }

    /// Gives the open transactions of fenced topics a moment to commit, and then aborts them.
    pub(super) async fn end_transactions(&self) {
        let mut delay = self.ticks(1) / 2;
        loop {
            self.host.sleep(delay).await;
            steps::abort_transactions(&self.host, &self.name).await;
            delay = (delay * 3 / 2).min(self.ticks(ABORT_INTERVAL_TICKS_MAX));
        }
    }

    /// Fails back once the other cluster has completed its promotion. After a failover, the logs may differ, so
    /// that is left to an operator.
    pub(super) async fn await_promotion(&self) {
        if !matches!(self.status.definition.source, SourceLocation::Cluster(..)) {
            return;
        }
        let mut delay = self.ticks(1) / 4;
        loop {
            self.host.sleep(delay).await;
            delay = (delay * 3 / 2).min(self.ticks(WATCH_INTERVAL_TICKS_MAX));
            let Some(Some(peer)) = self.report_call(Check::Switch, self.peer().await) else { continue };
            if peer.generation == self.status.generation
                && (&*peer.state, &*peer.switch)
                    == (Phase::Stopped(Switch::Promote).name(), Switch::Promote.name())
            {
                let response = alter(&self.host, &self.request("failback")).await;
                let problem =
                    response.error_message.map(|message| Problem::new(ProblemKind::Source, "", message));
                if problem.is_none() {
                    broker_log::info!(mirror = self.name, "copying from the promoted cluster");
                }
                self.report(Check::Pass, problem.into_iter().collect());
            }
        }
    }
}
