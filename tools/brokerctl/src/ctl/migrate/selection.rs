//! The selection of topics and groups to migrate.

use std::sync::OnceLock;

use clap::Args;

use crate::client::{GroupListing, Topic};
use coord::mirror::{Pattern, Selection};

/// Options that select topics and groups.
#[derive(Debug, Clone, Args)]
pub(crate) struct SelectionArgs {
    /// Topics to migrate: a name, a pattern with * and ?, or a /regular expression/ (repeatable)
    /// [default: all except internal topics and those whose names start with two underscores]
    #[arg(long = "topic", global = true, value_name = "PATTERN", value_parser = Pattern::parse, help_heading = "Selection")]
    topics: Vec<Pattern>,
    /// Topics to exclude (repeatable)
    #[arg(long = "exclude-topic", global = true, value_name = "PATTERN", value_parser = Pattern::parse, help_heading = "Selection")]
    excluded_topics: Vec<Pattern>,
    /// Groups to migrate (repeatable) [default: all with committed offsets for the selected topics]
    #[arg(long = "group", global = true, value_name = "PATTERN", value_parser = Pattern::parse, help_heading = "Selection")]
    groups: Vec<Pattern>,
    /// Groups to exclude (repeatable)
    #[arg(long = "exclude-group", global = true, value_name = "PATTERN", value_parser = Pattern::parse, help_heading = "Selection")]
    excluded_groups: Vec<Pattern>,
    /// Do not copy ACLs and quotas, or require them in the target cluster
    #[arg(long, global = true, help_heading = "Selection")]
    pub no_access: bool,
    /// Copy all ACLs and quotas even with --topic [default with --topic: only the ACLs of those topics, as
    /// literal ACLs]
    #[arg(long, global = true, conflicts_with = "no_access", help_heading = "Selection")]
    all_access: bool,
    #[arg(skip)]
    selection: OnceLock<Selection>,
}

impl SelectionArgs {
    /// Whether all ACLs and quotas are copied.
    pub(crate) fn includes_all_access(&self) -> bool {
        self.all_access || self.topics.is_empty()
    }

    fn selection(&self) -> &Selection {
        self.selection.get_or_init(|| Selection {
            topics: self.topics.clone(),
            excluded_topics: self.excluded_topics.clone(),
            groups: self.groups.clone(),
            excluded_groups: self.excluded_groups.clone(),
            skips_diverged: false,
        })
    }

    pub(crate) fn includes_topic(&self, topic: &Topic) -> bool {
        self.selection().includes_topic(&topic.name, topic.is_internal)
    }

    /// The topics that were selected by literal name rather than by pattern.
    pub(crate) fn topic_names(&self) -> impl Iterator<Item = &str> {
        self.selection().topic_names()
    }

    /// Share groups are never migrated, because they have no committed offsets.
    pub(crate) fn includes_group(&self, group: &GroupListing) -> bool {
        group.kind != "share" && self.selection().includes_group(&group.id)
    }
}
