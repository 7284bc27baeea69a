//! The selection of topics and groups to migrate.

use clap::Args;

use crate::client::{GroupListing, Topic};
use crate::ctl::pattern::Pattern;

/// The name prefix of topics that are internal to brokers and management tools.
const INTERNAL_PREFIX: &str = "__";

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
}

impl SelectionArgs {
    /// Whether all ACLs and quotas are copied.
    pub(crate) fn includes_all_access(&self) -> bool {
        self.all_access || self.topics.is_empty()
    }

    pub(crate) fn includes_topic(&self, topic: &Topic) -> bool {
        let matches = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(&topic.name));
        let is_selected = match topic.name.starts_with(INTERNAL_PREFIX) {
            // Such topics may belong to tools and be meaningless in another cluster, so they must be selected
            // explicitly.
            true => {
                let explicit = self.topics.iter().filter(|pattern| pattern.starts_with(INTERNAL_PREFIX));
                explicit.clone().any(|pattern| pattern.matches(&topic.name))
            }
            false => self.topics.is_empty() || matches(&self.topics),
        };
        !topic.is_internal && is_selected && !matches(&self.excluded_topics)
    }

    /// The topics that were selected by literal name rather than by pattern.
    pub(crate) fn topic_names(&self) -> impl Iterator<Item = &str> {
        self.topics.iter().filter_map(Pattern::name)
    }

    /// Share groups are never migrated, because they have no committed offsets.
    pub(crate) fn includes_group(&self, group: &GroupListing) -> bool {
        let matches = |patterns: &[Pattern]| patterns.iter().any(|pattern| pattern.matches(&group.id));
        let is_selected = self.groups.is_empty() || matches(&self.groups);
        group.kind != "share"
            && group.id != super::checkpoints::GROUP
            && is_selected
            && !matches(&self.excluded_groups)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected<'a>(args: &[&str], names: &[&'a str]) -> Vec<&'a str> {
        #[derive(clap::Parser)]
        struct TestCli {
            #[command(flatten)]
            selection: SelectionArgs,
        }
        let cli = <TestCli as clap::Parser>::parse_from(["migrate"].iter().chain(args));
        let topic = |name: &str| Topic { name: name.to_owned(), ..Topic::default() };
        names.iter().copied().filter(|name| cli.selection.includes_topic(&topic(name))).collect()
    }

    #[test]
    fn double_underscore_topics_are_excluded_unless_selected_explicitly() {
        let names = ["orders", "_schemas", "__amazon_msk_canary", "payments"];
        assert_eq!(selected(&[], &names), ["orders", "_schemas", "payments"]);
        assert_eq!(selected(&["--topic", "*s"], &names), ["orders", "_schemas", "payments"]);
        assert_eq!(selected(&["--topic", "__a*"], &names), ["__amazon_msk_canary"]);
        assert_eq!(
            selected(&["--exclude-topic", "/_.*/", "--exclude-topic", "orders"], &names),
            ["payments"]
        );
    }
}
