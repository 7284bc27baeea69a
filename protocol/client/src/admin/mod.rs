//! Administrative operations.

mod acls;
mod backup;
mod cluster;
mod configs;
mod connections;
mod copy;
mod damage;
mod eligible_leaders;
mod mirrors;
mod quorum;
mod quotas;
mod reassignment;
mod replica_lag;
mod storage;
mod throttle;
mod tiering;
mod topics;
mod users;

pub use acls::AclFilter;
pub use backup::{
    MissingRecords, QuarantinedObject, RebuiltRange, ReclaimPlan, RestoredTopic, VerifiedPoint,
};
pub use cluster::{ClusterBroker, ClusterDescription, Feature};
pub use configs::{
    ConfigChange, ConfigEntry, ConfigOperation, ConfigResource, ResourceKind, TopicConfigValues,
};
pub use connections::{ConnectionList, ConnectionQuery};
pub use copy::{CopyBatches, CopyResult};
pub use damage::{DamageKind, DamagedRange, DamagedReplica};
pub use mirrors::{AlteredMirror, mirror_json, mirror_lag, mirror_partition_lag, mirror_topic_json};
pub use quorum::{Quorum, QuorumMember};
pub use quotas::QuotaEntry;
pub use reassignment::{Election, Reassignment, ReplicaAssignments};
pub use replica_lag::FollowerLags;
pub use storage::{LogDir, ReplicaSize};
pub use throttle::{Throttle, ThrottledRates};
pub use tiering::{PointOrigin, RestorePlan, RestorePoint, RestoreProgress, TieredLog};
pub use topics::{CreatedTopic, NewTopic};
pub use users::ScramUser;
