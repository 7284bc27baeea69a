//! Models of the metadata and of groups, and checks across the parts of `coord`.

mod group_model;
mod metadata_model;
mod partition_limit;
mod slots;
mod topic_config_docs;
