//! Handles the admin client's commands. Like the broker's handlers, this module submits a decision to the
//! active controller and waits until it is applied.

use std::rc::Rc;

use broker_engine::controller::ControllerError;
use broker_engine::controller::commands::{submit, submit_with_view};
use broker_engine::data::host::AppendHost;
use broker_engine::remote::backup;
use broker_engine::replication::Host;
use coord::CoordError;
use coord::config::ConfigResourceType;
use coord::config::group::GroupCoordinatorConfig;
use coord::metadata::decide::{
    AlterConfigs, ConfigChange, ConfigEdit, ConfigOp, ConfigRules, CreateTopicsOptions, ElectionType,
    Reassignment, TopicSelector, alter_configs_and_partitions, create_topics, delete_topics,
    elect_partition_leader, reassign_partition,
};

use crate::message::{AdminCommand, Response};
use crate::queues;
use crate::shard::{ClientRequest, Shard};

/// Runs a command. It fails on any node but the active controller.
pub(super) fn serve(shard: &Rc<Shard>, (client, correlation_id): ClientRequest, command: AdminCommand) {
    let host = Rc::clone(shard);
    shard.spawn(Box::pin(async move {
        let is_done = run(&host, command).await.is_ok();
        host.respond(client, correlation_id, if is_done { Response::Done } else { Response::Failed });
    }));
}

async fn run(shard: &Rc<Shard>, command: AdminCommand) -> Result<(), ControllerError> {
    match command {
        AdminCommand::CreateTopics(topics) => {
            let options = CreateTopicsOptions {
                tiering: coord::metadata::decide::TieringRules::ALLOWED,
                validate_only: false,
                default_partitions: 1,
                default_replication_factor: 3,
            };
            // All or nothing, because clients would mistake a partial set of topics for the complete one.
            let created = submit(shard, move |image, context| {
                let decision = create_topics(image, &topics, options, context)?;
                let mut errors = decision.reply.iter().filter_map(|(_, outcome)| outcome.as_ref().err());
                match errors.find(|error| !matches!(error, CoordError::TopicAlreadyExists(_))) {
                    Some(error) => Err(error.clone()),
                    None => Ok(decision),
                }
            });
            created.await.map(drop)
        }
        AdminCommand::SetMinInsync(topic, value) => {
            set_configs(
                shard,
                ConfigResourceType::Topic,
                topic,
                &[("min.insync.replicas", &value.to_string())],
            )
            .await
        }
        AdminCommand::EnableTiering(topic) => {
            set_configs(shard, ConfigResourceType::Topic, topic, &[("remote.storage.enable", "true")]).await
        }
        AdminCommand::ToggleClone(name) if shard.image().topic(&name).is_some() => {
            submit(shard, move |image, _| Ok(delete_topics(image, &[TopicSelector::Name(name)])))
                .await
                .map(drop)
        }
        AdminCommand::ToggleClone(name) => {
            backup::clone_topic(Rc::clone(shard), "t0".to_owned(), name)
                .await
                .map_err(|_| ControllerError::Busy)?;
            shard.emit(crate::shard::Event::Count("clones"));
            Ok(())
        }
        AdminCommand::Restore(time_ms) => {
            // Like an operator, wait until three brokers have registered.
            if shard.image().brokers().len() < 3 {
                return Err(ControllerError::Busy);
            }
            let options = backup::RestoreOptions {
                selector: backup::Selector { backup: None, cluster: None, time_ms, allows_partial: false },
                is_forced: true,
                enforces_acls: true,
                requester: None,
                validate_only: false,
            };
            backup::restore(Rc::clone(shard), options).await.map(drop).map_err(|_| ControllerError::Busy)
        }
        AdminCommand::ConfigureShareGroup => {
            let configs = [
                ("share.auto.offset.reset", "earliest"),
                ("share.isolation.level", "read_committed"),
                ("share.retry.backoff.ms", &queues::BACKOFF_MS.to_string()),
                ("errors.deadletterqueue.topic.name", queues::DEAD_LETTER_TOPIC),
            ];
            set_configs(shard, ConfigResourceType::Group, queues::GROUP.to_owned(), &configs).await
        }
        AdminCommand::Reassign(id, target) => {
            let reassignment = target.map_or(Reassignment::Cancel, Reassignment::To);
            submit_with_view(shard, move |view| reassign_partition(view, id, &reassignment, true)).await
        }
        AdminCommand::ElectPreferred(id) => {
            submit_with_view(shard, move |view| elect_partition_leader(view, id, ElectionType::Preferred))
                .await
        }
    }
}

async fn set_configs(
    shard: &Rc<Shard>,
    resource_type: ConfigResourceType,
    resource_name: String,
    configs: &[(&str, &str)],
) -> Result<(), ControllerError> {
    let changes = configs.iter().map(|&(name, value)| ConfigChange {
        name: name.to_owned(),
        op: ConfigOp::Set,
        value: Some(value.to_owned()),
    });
    let resource =
        AlterConfigs { resource_type, resource_name, edit: ConfigEdit::Incremental(changes.collect()) };
    let rules = ConfigRules {
        tiering: coord::metadata::decide::TieringRules::ALLOWED,
        tiers_all_topics: false,
        read_only: Default::default(),
        group: GroupCoordinatorConfig::default(),
    };
    let altered = submit_with_view(shard, move |view| {
        Ok(alter_configs_and_partitions(view, &[resource], &rules, false))
    });
    Ok(altered.await?.remove(0)?)
}
