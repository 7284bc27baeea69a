//! A shard's replication state.

use std::cell::RefCell;

use broker_engine::replication::links::InboundLinks;
use broker_engine::replication::{FrameSizes, RateLimiter, Replicas};
use broker_transport::cluster::Link;
use coord::types::BrokerId;
use storage::disk::DirectDisk;

use super::lost_leaders::LostLeaders;

pub struct Replication {
    pub replicas: Replicas<DirectDisk>,
    /// The links from leaders that this shard has accepted.
    pub(crate) inbound: InboundLinks<Link>,
    /// Leaders whose partitions Metadata responses report as having no leader.
    pub(super) lost_leaders: LostLeaders,
}

impl Replication {
    /// `catch_up` limits the rate of segment reads for lagging followers.
    pub fn new(catch_up: RateLimiter) -> Self {
        Replication {
            replicas: Replicas::new(catch_up, FrameSizes::default()),
            inbound: RefCell::default(),
            lost_leaders: LostLeaders::default(),
        }
    }

    /// Whether a leader's process seems to have exited, although the controller has not fenced it yet.
    pub fn is_leader_lost(&self, leader: BrokerId) -> bool {
        self.lost_leaders.contains(leader)
    }
}
