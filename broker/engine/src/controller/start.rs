//! Loads the metadata before clients are accepted: shard 0 joins the quorum and registers this node, and the
//! other shards copy its image.
//!
//! Logs must be opened with an image at least as new as the one that this node had applied before it stopped.
//! An older one could lack topics whose data is on disk. In a cluster, a broker ensures that by waiting for
//! its registration entry, which follows all entries committed earlier.

use std::pin::pin;
use std::rc::Rc;

use broker_config::identity::Identity;
use broker_transport::cluster::Purpose;
use coord::metadata::decide::{
    RegisterBroker, create_cluster, elect_missing_leaders, register_broker, settle_directories,
};
use coord::metadata::{DecideContext, MetadataImage};
use futures::future::{Either, select};

use super::apply::{self, Stage};
use super::bootstrap::{check_members, find_cluster, first_voters, has_other_voters};
use super::host::{ControllerHost, fail};
use super::identity::{keep_strays, read_identity, settle_identity, with_directory};
use super::journal::{self, Found, Journal, OpenError, decode_image};
use super::quorum::{Quorum, Sender};
use super::{CONTROLLER_SHARD, Controller, ControllerError, contact, control, membership, peers, rejoin};
use crate::node::Error;
use crate::replication::ReplicaLink;

const LOGGER: &str = "broker::controller::start";

/// Loads the shard's image. Shard 0 joins the quorum first; a later failure of the quorum's tasks stops the
/// broker.
pub async fn load<H: ControllerHost>(shard: &Rc<H>, disk: H::Disk) -> Result<(), Error> {
    let known = read_identity(shard)?;
    if let Some(cluster_id) = known.as_ref().and_then(Identity::cluster_uuid) {
        shard.set_cluster_id(cluster_id);
    }
    if !shard.controller_config().is_standalone() {
        take_messages(shard);
        control::serve(shard);
    }
    if shard.shard_id() == CONTROLLER_SHARD {
        join(shard, disk.clone(), known).await?;
        if shard.controller_config().is_broker {
            rejoin::halt_if_diverged(&**shard).await;
        }
        // Entries committed from now on are held back until all shards can apply them.
        if let Some(quorum) = shard.metadata().quorum() {
            shard.metadata().applied.enter(Stage::Opening, &quorum);
        }
        shard.remove_deleted(disk).await?;
        shard.metadata().is_loaded.set(true);
        return Ok(());
    }
    // If shard 0 fails to load, the broker stops, which ends this wait.
    let image = shard.mesh().call(CONTROLLER_SHARD, |controller: &Rc<H>| {
        let controller = Rc::clone(controller);
        async move {
            controller.metadata().is_loaded.wait_for(|is_loaded| is_loaded).await;
            (MetadataImage::clone(&controller.image()), controller.metadata().leadership())
        }
    });
    let (image, leadership) = image.await;
    shard.set_cluster_id(image.cluster_id());
    shard.metadata().image.replace(Rc::new(image));
    shard.metadata().leadership.set(leadership);
    Ok(())
}

/// Marks this shard as ready to apply entries. Publishing starts once all shards are ready.
pub async fn follow<H: ControllerHost>(shard: &Rc<H>) {
    let follows = shard.mesh().call(CONTROLLER_SHARD, |controller: &Rc<H>| {
        let open = controller.metadata().open_shards.get() + 1;
        controller.metadata().open_shards.set(open);
        let config = controller.controller_config();
        if open == config.shards
            && let Some(quorum) = controller.metadata().quorum()
        {
            rejoin::finish_start(&**controller);
            controller.metadata().applied.enter(Stage::Open, &quorum);
            if !config.is_standalone() && config.is_broker {
                controller.spawn(Box::pin(membership::keep_alive(Rc::clone(controller))));
                controller.spawn(Box::pin(contact::watch(Rc::clone(controller))));
            }
        }
        std::future::ready(())
    });
    follows.await;
}

/// Accepts quorum links, and forwards their messages to shard 0.
fn take_messages<H: ControllerHost>(shard: &Rc<H>) {
    let shard_of_links = Rc::downgrade(shard);
    shard.accept_links(Purpose::Quorum, move |link| {
        if let Some(shard) = shard_of_links.upgrade() {
            shard.spawn(Box::pin(receive_messages(Rc::clone(&shard), link)));
        }
    });
}

async fn receive_messages<H: ControllerHost>(shard: Rc<H>, link: Rc<H::PeerLink>) {
    let Ok(opening) = link.recv().await else { return };
    let Some(directory) = peers::decode_opening(&opening) else { return link.close() };
    let from = Sender { node: link.peer(), directory };
    while let Ok(frame) = link.recv().await {
        let taken = shard.mesh().call(CONTROLLER_SHARD, move |controller: &Rc<H>| {
            let quorum = controller.metadata().quorum();
            std::future::ready(quorum.is_none_or(|quorum| quorum.receive(from, &frame)))
        });
        if !taken.await {
            link.close();
        }
    }
}

async fn join<H: ControllerHost>(shard: &Rc<H>, disk: H::Disk, known: Option<Identity>) -> Result<(), Error> {
    let broken = |error: ControllerError| Error::Unsuitable(format!("cannot load the metadata log: {error}"));
    let first_voters = first_voters(shard);
    let data_dir = &shard.controller_config().data_dir;
    let of_cluster = known.as_ref().filter(|known| known.cluster_id.is_some());
    let can_rejoin = of_cluster.is_some() && has_other_voters(&**shard);
    let mut found = match Journal::open(disk.clone(), data_dir, shard.broker_id()).await {
        Ok(found) if !(found.is_new && can_rejoin) => found,
        Err(OpenError::Other(error)) => return Err(broken(error)),
        Err(OpenError::Corrupt(why)) if !can_rejoin => return Err(broken(ControllerError::Failed(why))),
        lost => {
            let why = lost.err().map_or("it is missing or empty".to_owned(), |error| error.to_string());
            rejoin::without_log(shard, &why).await;
            Journal::start_over(disk.clone(), data_dir, shard.broker_id()).await.map_err(broken)?
        }
    };
    // The metadata log is lost, but the partitions remain.
    let has_only_partitions = found.is_new && can_rejoin;
    if let Some(known) = of_cluster.filter(|_| found.is_new && !can_rejoin) {
        return Err(Error::Unsuitable(format!(
            "the data directory {} belongs to cluster {} (meta.properties), but its metadata log ({}) is missing or \
             empty: starting would discard the topics' data and this node's quorum votes; restore the file, or start \
             with an empty data directory",
            data_dir.display(),
            known.cluster_id.as_deref().unwrap_or_default(),
            journal::FILE
        )));
    }
    let known = with_directory(shard, if has_only_partitions { read_identity(shard)? } else { known })?;
    shard.metadata().directory_id.set(known.directory_id);
    let existing = match found.is_new {
        true if has_only_partitions => known.cluster_uuid(),
        true => find_cluster(shard, &disk, &first_voters).await?,
        false => None,
    };
    match existing {
        // Replicate the log from the leader. A majority of empty voters could otherwise elect one of their
        // own.
        Some(cluster_id) => {
            if !has_only_partitions {
                super::identity::check_cluster_to_join(shard, cluster_id)?;
            }
            broker_log::info!(cluster_id = protocol::uuid_text(cluster_id), "joining an existing cluster");
            shard.set_cluster_id(cluster_id);
        }
        None => found.begin(&first_voters).await.map_err(broken)?,
    }
    let Found { journal, recovered, is_new } = found;
    if let Some(snapshot) = &recovered.snapshot {
        let image = decode_image(&snapshot.data).map_err(broken)?;
        super::format::raise(&**shard, image.format_version()).map_err(broken)?;
        shard.metadata().image.replace(Rc::new(image));
    }
    let (quorum, persists) =
        Quorum::new(shard, &recovered, journal.size()).map_err(|error| broken(error.into()))?;
    let members =
        recovered.latest_members().map_err(|error| broken(ControllerError::Failed(error.to_string())))?;
    check_members(shard, members.voters).await?;
    assert!(shard.metadata().quorum.set(Rc::clone(&quorum)).is_ok(), "the quorum is joined once");
    let controller = Controller::new(shard, &quorum);
    assert!(shard.metadata().controller.set(controller).is_ok(), "the controller is started once");
    let quorum_of_journal = Rc::clone(&quorum);
    let writing = journal.run(persists, move |number| quorum_of_journal.persisted(number));
    run_or_fail(shard, writing);
    run_or_fail(shard, apply::run(Rc::clone(shard), Rc::clone(&quorum)));
    shard.spawn(Box::pin(super::publish::tell_leadership(Rc::clone(shard), Rc::clone(&quorum))));
    // A new non-voter ignores quorum messages until it is a member.
    let is_stranger = is_new && first_voters.is_empty();
    if !is_stranger {
        quorum.open();
    }
    shard.spawn(Box::pin(Rc::clone(&quorum).run_clock()));
    introduce(shard, &quorum, is_new && !has_only_partitions, known.cluster_id.is_some() && !is_new)
        .await
        .map_err(broken)?;
    // A snapshot from the leader is applied before it is durable, and a directory with a cluster id but an
    // empty metadata log cannot start.
    quorum.synced().await;
    let known = read_identity(shard)?.unwrap_or(known);
    let known = keep_strays(shard, &disk, known, has_only_partitions).await?;
    settle_identity(shard, known)?;
    if shard.controller_config().is_broker {
        shard.spawn(Box::pin(rejoin::become_voter(Rc::clone(shard))));
    }
    Ok(())
}

fn run_or_fail<H: ControllerHost>(
    shard: &Rc<H>,
    work: impl Future<Output = Result<(), ControllerError>> + 'static,
) {
    let failing = Rc::clone(shard);
    shard.spawn(Box::pin(async move {
        if let Err(error) = work.await {
            fail(&*failing, &error);
        }
    }));
}

/// Registers this node. A broker then waits until its image includes the registration, and thus everything
/// that it had applied before.
async fn introduce<H: ControllerHost>(
    shard: &Rc<H>,
    quorum: &Rc<Quorum<H>>,
    is_new: bool,
    was_member: bool,
) -> Result<(), ControllerError> {
    if shard.controller_config().is_standalone() {
        return introduce_alone(shard).await;
    }
    if shard.controller_config().is_broker {
        let index = membership::register(shard, is_new).await;
        quorum.open();
        let reached = pin!(shard.metadata().applied.reach(index));
        if was_member && matches!(select(reached, pin!(quorum.entries_lost())).await, Either::Right(_)) {
            rejoin::renew_directory(&**shard);
            let index = membership::register(shard, true).await;
            shard.metadata().applied.reach(index).await;
        }
        shard.metadata().applied.reach(index).await;
        return Ok(());
    }
    if was_member {
        let (shard, quorum) = (Rc::clone(shard), Rc::clone(quorum));
        Rc::clone(&shard).spawn(Box::pin(async move {
            quorum.entries_lost().await;
            rejoin::renew_directory(&*shard);
            membership::tell_directory(shard).await;
        }));
    }
    shard.spawn(Box::pin(membership::tell_directory(Rc::clone(shard))));
    // A stale image is harmless on a node without partitions, but it must have a cluster id.
    while shard.image().cluster_id().is_nil() {
        let next = shard.metadata().applied.index() + 1;
        shard.metadata().applied.reach(next).await;
    }
    Ok(())
}

/// Gives a new cluster its id, and registers this process. It holds the directory lock, so any earlier
/// process of this node has exited.
async fn introduce_alone<H: ControllerHost>(shard: &Rc<H>) -> Result<(), ControllerError> {
    let controller = shard.metadata().controller.get().expect("started above");
    controller.active().await;
    let cluster_id = shard.controller_config().cluster_id;
    let named = controller.commit(move |image, context| Ok(create_cluster(image, cluster_id, context)));
    let config = shard.controller_config();
    let (id, rack, endpoints) = (shard.broker_id(), config.rack.clone(), config.client_endpoints.clone());
    let (shards, log_dirs) = (config.shards, shard.log_dirs().clone());
    let registered = controller.commit(move |image: &MetadataImage, context: &mut DecideContext<'_>| {
        let incarnation_id = context.new_id();
        let command = RegisterBroker { id, incarnation_id, rack, endpoints, fenced: false, shards, log_dirs };
        register_broker(image, command, true)
    });
    named.await?;
    let (_, index) = registered.await?;
    controller.commit_view(|view| Ok(settle_directories(view, id))).await?;
    // A recovery of the quorum leaves all partitions without a leader.
    let (_, elected) = controller.commit_view(|view| Ok(elect_missing_leaders(view))).await?;
    shard.metadata().applied.reach(index.max(elected)).await;
    Ok(())
}
