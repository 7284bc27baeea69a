//! The ZooKeeper port enforces ACLs and protects the cluster's own data.
