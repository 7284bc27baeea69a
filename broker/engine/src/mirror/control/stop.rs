//! The end of a switch: once its leaders have stopped, a topic gets its final group offsets and becomes writable.

use coord::metadata::decide::mirrors::Progress;
use coord::metadata::mirror::{Problem, ProblemKind, Switch};
use futures::future::join;

use super::driver::{Check, Driver};
use crate::mirror::{MirrorHost, groups, sync};

impl<H: MirrorHost> Driver<H> {
    pub(super) async fn stop(&self, switch: Switch) {
        let watch_leaders = async {
            loop {
                self.host.sleep(self.ticks(1)).await;
                self.partitions().await;
            }
        };
        join(self.open_topics(switch), watch_leaders).await;
    }

    async fn open_topics(&self, switch: Switch) {
        // Until then, the topics open together, in one round of the coordinators.
        let together_until_ms = self.after(1);
        while let Some(mirror) = self.mirror() {
            let released = self.host.timeout(self.ticks(5), sync::on_stopping(&self.host, &self.name)).await;
            let mut obstacle = (released != Some(true)).then_some("the schema registry is unavailable");
            let closed: Vec<_> = mirror.closed_topics(&self.host.image()).collect();
            let stopped: Vec<_> =
                closed.iter().copied().filter(|id| mirror.topics[id].is_stopped()).collect();
            if closed.is_empty() && obstacle.is_none() {
                self.advance(Progress::Stopped).await;
            } else if !stopped.is_empty() && (stopped == closed || self.host.now_ms() > together_until_ms) {
                let cut = mirror.cut.as_deref().filter(|_| switch != Switch::Failover);
                match groups::finish(&self.host, &self.name, cut).await {
                    true => _ = self.advance(Progress::Open(stopped)).await,
                    false => obstacle = Some("a group coordinator is unavailable or out of memory"),
                }
            }
            let problem =
                |cause| Problem::new(ProblemKind::Sync, "", format!("The switch is waiting: {cause}."));
            self.report_lasting(Check::Switch, obstacle.map(problem).into_iter().collect());
            self.host.timeout(self.ticks(1) / 4, self.metadata_changed.wait()).await;
        }
    }
}
