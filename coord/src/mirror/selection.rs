//! The selection of the topics and groups to copy.

use super::Pattern;
use crate::metadata::mirror::Definition;

/// The name prefix of topics that are internal to brokers and management tools.
const INTERNAL_PREFIX: &str = "__";
/// The name suffix of the topic that holds the records which a mirror has removed from a copy.
pub const DIVERGED_SUFFIX: &str = ".diverged";
/// The group in which `brokerctl migrate` stores its checkpoints.
pub const CHECKPOINT_GROUP: &str = "__brokerctl_migrate";

/// An empty list of included names selects all.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    pub topics: Vec<Pattern>,
    pub excluded_topics: Vec<Pattern>,
    pub groups: Vec<Pattern>,
    pub excluded_groups: Vec<Pattern>,
    /// Whether only a pattern that ends with [`DIVERGED_SUFFIX`] selects a topic with that suffix.
    pub skips_diverged: bool,
}

fn any_matches(patterns: &[Pattern], name: &str) -> bool {
    patterns.iter().any(|pattern| pattern.matches(name))
}

impl Selection {
    /// A mirror's selection. Fails if a pattern is invalid.
    pub fn new(definition: &Definition) -> Result<Selection, String> {
        let parse = |texts: &[String]| -> Result<Vec<Pattern>, String> {
            texts
                .iter()
                .map(|text| Pattern::parse(text).map_err(|reason| format!("{text}: {reason}")))
                .collect()
        };
        Ok(Selection {
            topics: parse(&definition.topics)?,
            excluded_topics: parse(&definition.excluded_topics)?,
            groups: parse(&definition.groups)?,
            excluded_groups: parse(&definition.excluded_groups)?,
            skips_diverged: true,
        })
    }

    pub fn includes_topic(&self, name: &str, is_internal: bool) -> bool {
        // Such topics may be meaningless in another cluster, so they must be selected explicitly.
        let (is_private, is_diverged) =
            (name.starts_with(INTERNAL_PREFIX), self.skips_diverged && name.ends_with(DIVERGED_SUFFIX));
        let selects = |pattern: &Pattern| {
            pattern.matches(name)
                && (!is_private || pattern.starts_with(INTERNAL_PREFIX))
                && (!is_diverged || pattern.ends_with(DIVERGED_SUFFIX))
        };
        let is_selected =
            self.topics.is_empty() && !is_private && !is_diverged || self.topics.iter().any(selects);
        !is_internal && is_selected && !any_matches(&self.excluded_topics, name)
    }

    /// The topics that are selected by literal name rather than by pattern.
    pub fn topic_names(&self) -> impl Iterator<Item = &str> {
        self.topics.iter().filter_map(Pattern::name)
    }

    pub fn includes_group(&self, id: &str) -> bool {
        id != CHECKPOINT_GROUP
            && (self.groups.is_empty() || any_matches(&self.groups, id))
            && !any_matches(&self.excluded_groups, id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(included: &[&str], excluded: &[&str]) -> Vec<&'static str> {
        let texts = |patterns: &[&str]| patterns.iter().map(|text| (*text).to_owned()).collect();
        let definition =
            Definition { topics: texts(included), excluded_topics: texts(excluded), ..Default::default() };
        let selection = Selection::new(&definition).unwrap();
        let names = ["orders", "_schemas", "__amazon_msk_canary", "payments", "orders.diverged"];
        names.into_iter().filter(|name| selection.includes_topic(name, false)).collect()
    }

    #[test]
    fn double_underscore_and_diverged_topics_are_excluded_unless_selected_explicitly() {
        assert_eq!(selected(&[], &[]), ["orders", "_schemas", "payments"]);
        assert_eq!(selected(&["*"], &[]), ["orders", "_schemas", "payments"]);
        assert_eq!(selected(&["__a*", "*.diverged"], &[]), ["__amazon_msk_canary", "orders.diverged"]);
        assert_eq!(selected(&[], &["/_.*/", "orders"]), ["payments"]);
    }
}
