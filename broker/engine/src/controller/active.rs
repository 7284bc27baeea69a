//! The active controller, which turns commands into metadata records, one at a time.
//!
//! It decides against its own image, which includes uncommitted entries, so each command sees the effects of
//! all earlier ones. Entries that accumulate during a journal write share the next fsync. A response waits
//! until all entries up to its command are committed. That includes rejections, which may depend on an
//! uncommitted change.
//!
//! On losing leadership, the controller discards its image and fails pending commands with `NotActive`. The
//! next controller may or may not commit their entries. A new active controller starts from the committed
//! state.

use std::cell::RefCell;
use std::rc::{Rc, Weak};

use coord::CoordError;
use coord::metadata::decide::{ClusterView, current_defaults, place_added_replicas};
use coord::metadata::lineage::Tenure;
use coord::metadata::{BrokerSessions, DecideContext, Decision, MetadataImage, MetadataRecord, encode_entry};
use coord::quorum::LogPosition;
use coord::types::BrokerId;
use storage::data_dir::FormatVersion;

use super::ControllerError;
use super::host::{ControllerHost, QuorumEvent, fail};
use super::quorum::Quorum;
use super::watched::Watched;

const LOGGER: &str = "broker::controller::active";

/// This node's controller, active or standby. Lives on shard 0.
pub struct Controller<H: ControllerHost> {
    /// Weak because the shard owns the controller.
    shard: Weak<H>,
    quorum: Rc<Quorum<H>>,
    active_state: RefCell<Option<ActiveState>>,
    is_active: Watched<bool>,
}

/// State that exists only while the controller is active.
struct ActiveState {
    term: u64,
    /// Includes all proposed entries, committed or not.
    image: MetadataImage,
    /// The position of the last entry in `image`.
    last_position: LogPosition,
    sessions: BrokerSessions,
    /// Whether this controller has proposed the `Tenures` record that adds it to the history of active
    /// controllers.
    has_tenure: bool,
}

/// A command's result, and the index of the entry that committed it.
pub(crate) type Committed<R> = (R, u64);

impl<H: ControllerHost> Controller<H> {
    /// Creates a standby controller.
    pub fn new(shard: &Rc<H>, quorum: &Rc<Quorum<H>>) -> Controller<H> {
        Controller {
            shard: Rc::downgrade(shard),
            quorum: Rc::clone(quorum),
            active_state: RefCell::new(None),
            is_active: Watched::default(),
        }
    }

    fn shard(&self) -> Rc<H> {
        self.shard.upgrade().expect("the shard owns the controller")
    }

    /// Becomes the active controller for `term`. `image` must include all committed entries.
    pub(super) fn become_active(&self, term: u64, image: MetadataImage) {
        let last_position = self.quorum.last_committed();
        let shard = self.shard();
        let sessions = BrokerSessions::new(shard.now_ms());
        self.active_state.replace(Some(ActiveState {
            term,
            image,
            last_position,
            sessions,
            has_tenure: false,
        }));
        broker_log::info!(term, "this node is the active controller");
        shard.on_quorum_event(QuorumEvent::Activated);
        self.is_active.set(true);
        super::tasks::spawn_all(&shard, term);
    }

    /// Returns to standby and discards the uncommitted state.
    pub(super) fn resign(&self) {
        if self.active_state.take().is_some() {
            self.is_active.set(false);
            broker_log::info!("this node is no longer the active controller");
        }
    }

    /// The current term, if this controller is active.
    pub fn term(&self) -> Option<u64> {
        let active_state = self.active_state.borrow();
        active_state
            .as_ref()
            .map(|active_state| active_state.term)
            .filter(|term| self.quorum.active_term() == Some(*term))
    }

    pub async fn wait_until_active(&self) {
        self.is_active.wait_for(|is_active| is_active).await;
    }

    /// Calls the closure with the controller's image, including uncommitted entries, and the broker sessions.
    /// Returns `None` if the controller is not active.
    pub fn inspect<R>(&self, inspect: impl FnOnce(&MetadataImage, &mut BrokerSessions) -> R) -> Option<R> {
        self.term()?;
        let mut active_state = self.active_state.borrow_mut();
        active_state.as_mut().map(|active_state| inspect(&active_state.image, &mut active_state.sessions))
    }

    pub fn record_heartbeat(&self, broker: BrokerId, broker_epoch: i64) {
        self.inspect(|image, sessions| {
            sessions.on_heartbeat(image, broker, broker_epoch, self.shard().now_ms())
        });
    }

    /// Runs a command. The future resolves with its result and entry index once that entry is committed. The
    /// command takes effect even if the future is dropped.
    pub fn commit<R, F>(
        &self,
        decide: F,
    ) -> impl Future<Output = Result<Committed<R>, ControllerError>> + use<R, F, H>
    where
        F: FnOnce(&MetadataImage, &mut DecideContext<'_>) -> Result<Decision<R>, CoordError>,
    {
        let decided = self.decide(decide);
        let committed =
            decided.as_ref().ok().map(|(_, last_position)| self.quorum.wait_for_commit(*last_position));
        async move {
            let (outcome, _) = decided?;
            let index = committed.expect("there is a decision").await?;
            Ok((outcome.map_err(ControllerError::Rejected)?, index))
        }
    }

    /// Like [`Controller::commit`], for decisions that also need the topic defaults.
    pub fn commit_with_view<R, F>(
        &self,
        decide: F,
    ) -> impl Future<Output = Result<Committed<R>, ControllerError>> + use<R, F, H>
    where
        F: FnOnce(ClusterView<'_>) -> Result<Decision<R>, CoordError>,
    {
        let shard = self.shard();
        let planted = shard.controller_config().planted;
        self.commit(move |image: &MetadataImage, _: &mut DecideContext<'_>| {
            shard.with_topic_defaults(|applied| {
                decide(ClusterView { image, defaults: &current_defaults(applied, image), planted })
            })
        })
    }

    /// Runs `decide` and proposes its records. Returns the outcome, and the position that must be committed
    /// before the outcome is reported.
    fn decide<R>(
        &self,
        decide: impl FnOnce(&MetadataImage, &mut DecideContext<'_>) -> Result<Decision<R>, CoordError>,
    ) -> Result<(Result<R, CoordError>, LogPosition), ControllerError> {
        let term = self.term().ok_or(ControllerError::NotActive)?;
        let mut active_state = self.active_state.borrow_mut();
        let active_state = active_state
            .as_mut()
            .filter(|active_state| active_state.term == term)
            .ok_or(ControllerError::NotActive)?;
        let shard = self.shard();
        let mut decision =
            match decide(&active_state.image, &mut DecideContext { random: &mut || shard.random_bits() }) {
                Ok(decision) => decision,
                Err(rejection) => return Ok((Err(rejection), active_state.last_position)),
            };
        place_added_replicas(&active_state.image, &mut decision.records);
        if !decision.records.is_empty() {
            let supports_tenures = active_state.image.format_version() >= FormatVersion::V3;
            if supports_tenures && !active_state.has_tenure {
                // Appended last, because a decision may refer to the offsets of its own records.
                let tenure =
                    Tenure { first_offset: active_state.image.next_offset(), id: shard.random_bits() as i64 };
                decision.records.push(MetadataRecord::Tenures { tenures: vec![tenure] });
            }
            let position = self.quorum.propose(encode_entry(&decision.records))?;
            (active_state.last_position, active_state.has_tenure) = (position, supports_tenures);
            self.quorum.counters.count_unclean_elections(&active_state.image, &decision.records);
            if let Err(error) = active_state.image.replay_all(&decision.records) {
                // The proposal cannot be withdrawn, and no node could replay it.
                let error = ControllerError::Failed(error.to_string());
                fail(&*shard, &error);
                return Err(error);
            }
        }
        Ok((Ok(decision.reply), active_state.last_position))
    }
}
