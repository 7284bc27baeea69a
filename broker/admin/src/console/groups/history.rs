//! Samples the lag of groups, so that a group's page has a history on the first visit.
//!
//! Samples are taken with the node's permissions. A round is limited in groups and in time.

use std::cmp::Reverse;
use std::time::{Duration, Instant};

use broker_config::console::Console;
use broker_runtime::clock::wall_clock_ms;
use kafka_client::{GroupDescription, GroupListing};
use serde_json::{Value, json};

use super::lag;
use broker_http::kafka::{MetadataView, Operator};
use broker_http::state::Admin;

const TICK: Duration = Duration::from_secs(10);
const TICKS_PER_ROUND: usize = 3;
/// Listing the groups cannot be limited, so rounds are a tick further apart for this many groups.
const GROUPS_PER_EXTRA_TICK: usize = 5_000;
/// Fewer than the history holds, which leaves room for groups that are being viewed.
const GROUPS_PER_ROUND: usize = 200;
const GROUPS_PER_BATCH: usize = 20;
/// A round starts no further batch after this time.
const ROUND_BUDGET: Duration = Duration::from_secs(1);

/// Samples groups and expires idle caches. Never returns.
pub(crate) async fn run_sampler(admin: &Admin) {
    let mut ticks = 1;
    loop {
        for _ in 0..ticks {
            tokio::time::sleep(TICK).await;
            admin.topics.expire();
            admin.schemas.expire();
        }
        if admin.broker.config.console != Console::Off {
            ticks = TICKS_PER_ROUND + run_round(admin).await.unwrap_or(0) / GROUPS_PER_EXTRA_TICK;
        }
    }
}

/// Samples the recently viewed groups, then those with members, then the others. Returns the number of groups
/// in the cluster.
async fn run_round(admin: &Admin) -> Option<usize> {
    let operator = Operator::node(admin);
    let view = operator.view().await.ok()?;
    view.topics.iter().find(|topic| &*topic.name == kafka_client::OFFSETS_TOPIC)?;
    let groups = operator.client().list_groups_on(&view.active_ids(), &[], &[]).await.found;
    let viewed = admin.lag_history.viewed(wall_clock_ms().0);
    let mut selected: Vec<&GroupListing> = groups.iter().collect();
    selected.sort_by_cached_key(|group| (Reverse(viewed.get(&group.id)), group.state == "Empty"));
    selected.truncate(GROUPS_PER_ROUND);
    let started = Instant::now();
    for batch in selected.chunks(GROUPS_PER_BATCH).take_while(|_| started.elapsed() < ROUND_BUDGET) {
        sample(admin, &view, batch).await;
    }
    Some(groups.len())
}

async fn sample(admin: &Admin, view: &MetadataView, groups: &[&GroupListing]) {
    lag::visit_lags(&Operator::node(admin).client(), view, groups, &mut |group, lags| {
        let topics = lags.keys().map(|partition| partition.topic.as_str()).collect();
        admin.lag_history.record(&group.id, lag::total(&lags), &topics, wall_clock_ms().0);
    })
    .await;
}

/// A group's history, with a new sample if one is due. Null if it covers a topic that the caller cannot see.
pub(super) async fn view(Operator { admin, caller }: Operator<'_>, group: &GroupDescription) -> Value {
    if admin.lag_history.is_due(&group.id, wall_clock_ms().0)
        && let Ok(view) = Operator::node(admin).view().await
    {
        let listing = GroupListing {
            id: group.id.clone(),
            protocol_type: group.protocol_type.clone(),
            state: group.state.clone(),
            kind: group.kind.to_owned(),
            coordinator: group.coordinator,
        };
        sample(admin, &view, &[&listing]).await;
    }
    let may_describe: &dyn Fn(&str) -> bool = &|topic| caller.may_describe_topic(topic);
    json!(admin.lag_history.view(
        &group.id,
        (!caller.is_super_user()).then_some(may_describe),
        wall_clock_ms().0
    ))
}
