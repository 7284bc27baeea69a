//! The active controller's part of mirroring.
//!
//! - `alter`, `describe`: the requests of operators and of other clusters;
//! - `driver`: the task of one mirror, and the problems that it reports;
//! - `follow`: metadata, group offsets and cuts, while the mirror copies;
//! - `promote`, `stop`: the switches; `peer`: fences and watches the other cluster.
//!
//! A task serves one status of its mirror, and is replaced when that changes. It keeps nothing that a later
//! controller needs.

mod alter;
mod describe;
mod driver;
mod failback;
mod follow;
mod peer;
mod promote;
mod stop;
mod unfenced;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

pub use alter::alter;
use coord::metadata::mirror::{LeaderReport, LeaderReports, MirrorStatus};
pub use describe::describe;
use futures::FutureExt;
use storage::WakeSignal;

use self::driver::Driver;
use super::MirrorHost;
use super::task::Task;
use crate::controller::CONTROLLER_SHARD;
use crate::controller::commands::report_mirrors;

const LOGGER: &str = "broker::mirror";

/// The tasks by mirror name. Only the controller's shard has any.
#[derive(Default)]
pub struct State(RefCell<BTreeMap<String, Running>>);

struct Running {
    status: MirrorStatus,
    metadata_changed: Rc<WakeSignal>,
    _task: Task,
}

pub(super) fn on_metadata_changed<H: MirrorHost>(host: &Rc<H>) {
    let (image, mut tasks) = (host.image(), host.mirrors().control.0.borrow_mut());
    if host.shard_id() != CONTROLLER_SHARD || !host.metadata().is_active() || image.restoring().is_some() {
        return tasks.clear();
    }
    tasks.retain(|name, running| {
        running.metadata_changed.wake();
        image.mirrors().get(name).is_some_and(|mirror| mirror.status == running.status)
    });
    for mirror in image.mirrors().iter() {
        if !tasks.contains_key(&mirror.name) {
            broker_log::info!(mirror = mirror.name, state = mirror.status.phase.name(), "managing a mirror");
            let (driver, status) = (Driver::new(host, mirror), mirror.status.clone());
            let metadata_changed = Rc::clone(&driver.metadata_changed);
            let _task = Task::spawn(&**host, driver.run().boxed_local());
            tasks.insert(mirror.name.clone(), Running { status, metadata_changed, _task });
        }
    }
}

/// Sends the reports of this shard's leaders to the active controller. They repeat those that have no effect.
/// Returns whether it has responded.
pub(super) async fn report<H: MirrorHost>(host: &Rc<H>, reports: Vec<LeaderReport>) -> bool {
    let generations = {
        let image = host.image();
        image.mirrors().iter().map(|mirror| (mirror.name.clone(), mirror.status.generation)).collect()
    };
    let outcome = report_mirrors(host, LeaderReports { reports, generations }).await;
    if let Err(error) = &outcome {
        broker_log::debug!(%error, "the controller has not accepted the reports of mirrored partitions");
    }
    outcome.is_ok()
}
