//! Loading the metadata, before clients are let in: shard 0 joins the quorum, introduces this broker, and all shards take the image.
//!
//! The image that logs are opened by has to be at least as new as what this node had applied before it was stopped: an older one would not know topics whose
//! data is there. A broker of a cluster gets such an image by its registration: that entry comes after everything that was ever committed before.

use std::io::ErrorKind;
use std::pin::pin;
use std::rc::Rc;

use broker_config::identity::Identity;
use broker_transport::cluster::Purpose;
use coord::metadata::decide::{RegisterBroker, create_cluster, elect_missing_leaders, register_broker};
use coord::metadata::{DecideContext, MetadataImage};
use coord::recovery::recoveries_before;
use coord::types::BrokerId;
use futures::future::{Either, select};
use storage::store::{has_partitions, next_strays, strays_directory};
use uuid::Uuid;

use super::apply::{self, Stage};
use super::host::{ControllerHost, fail};
use super::journal::{self, Found, Journal, OpenError, decode_image};
use super::quorum::{Quorum, Sender};
use super::{CONTROLLER_SHARD, Controller, ControllerError, contact, control, membership, peers, rejoin};
use crate::metadata::table;
use crate::node::Error;
use crate::replication::ReplicaLink;

const LOGGER: &str = "broker::controller::start";

/// Fills the shard's image; on shard 0 joins the quorum first. If something fails there later on, it stops the broker.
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
        // What is committed from here on waits until all shards can take it.
        if let Some(quorum) = shard.metadata().quorum() {
            shard.metadata().applied.enter(Stage::Opening, &quorum);
        }
        shard.remove_deleted(disk).await?;
        shard.metadata().is_loaded.set(true);
        return Ok(());
    }
    // If shard 0 fails instead, the broker stops, and this wait with it.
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

/// The first start in a cluster, or after a recovery of its quorum, deletes no partition.
async fn keep_strays<H: ControllerHost>(
    shard: &Rc<H>,
    disk: &H::Disk,
    mut known: Identity,
) -> Result<Identity, Error> {
    let recoveries = recoveries_before(shard.metadata().applied.index());
    let data_dir = &shard.controller_config().data_dir;
    let failed = |error| Error::Unsuitable(format!("cannot set aside stray partitions: {error}"));
    if known.strays == 0 && (known.cluster_id.is_none() || known.recoveries < recoveries) {
        known = Identity { recoveries, strays: next_strays(disk, data_dir).await.map_err(failed)?, ..known };
        write_identity(shard, &known)?;
    }
    if let Some(target) = strays_directory(data_dir, known.strays) {
        table::set_aside_strays(disk, data_dir, &shard.image(), shard.broker_id(), &target)
            .await
            .map_err(failed)?;
    }
    Ok(known)
}

/// This shard takes what is published from now on; when all do, publishing begins.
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

/// Messages of the quorum cross to shard 0.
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
    // The partitions have survived the metadata log.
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
        // Its log comes from the leader. A majority of empty voters could otherwise elect one of their own.
        Some(cluster_id) => {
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
    // A node that is new and does not vote has nothing that messages could be about until it is a member.
    let is_stranger = is_new && first_voters.is_empty();
    if !is_stranger {
        quorum.open();
    }
    shard.spawn(Box::pin(Rc::clone(&quorum).run_clock()));
    introduce(shard, &quorum, is_new && !has_only_partitions, known.cluster_id.is_some() && !is_new)
        .await
        .map_err(broken)?;
    // A snapshot from the leader is applied before it is durable, and a directory with a cluster id but an empty metadata log cannot start.
    quorum.synced().await;
    let known = keep_strays(shard, &disk, read_identity(shard)?.unwrap_or(known)).await?;
    settle_identity(shard, known)?;
    if shard.controller_config().is_broker {
        shard.spawn(Box::pin(rejoin::regain_vote(Rc::clone(shard))));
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

/// The cluster that a node without a metadata log joins; `None` if it may found one. A directory with partitions never does.
async fn find_cluster<H: ControllerHost>(
    shard: &Rc<H>,
    disk: &H::Disk,
    voters: &[BrokerId],
) -> Result<Option<Uuid>, Error> {
    let data_dir = &shard.controller_config().data_dir;
    let has_data =
        has_partitions(disk, data_dir).await.map_err(|error| Error::Unsuitable(error.to_string()))?;
    if has_data && !has_other_voters(&**shard) {
        return Err(Error::Unsuitable(format!(
            "the data directory {} has partitions, but no metadata log ({}); restore the file, or start with an empty data directory",
            data_dir.display(),
            journal::FILE
        )));
    }
    let mut existing = rejoin::existing_cluster(shard, voters).await;
    if existing.is_none() && has_data && !voters.is_empty() {
        broker_log::warn!(
            "the data directory has partitions, but no metadata log; waiting for a voter of their cluster"
        );
        while existing.is_none() {
            shard.sleep(shard.controller_config().election_timeout).await;
            existing = rejoin::existing_cluster(shard, voters).await;
        }
    }
    Ok(existing)
}

/// Whether the metadata can be fetched from other nodes.
fn has_other_voters(shard: &impl ControllerHost) -> bool {
    shard.controller_config().voters.iter().any(|voter| *voter != shard.broker_id())
}

/// Who begins a new quorum: the voters, all in the same way; nobody else.
fn first_voters<H: ControllerHost>(shard: &Rc<H>) -> Vec<BrokerId> {
    let voters = &shard.controller_config().voters;
    if voters.is_empty() {
        return vec![shard.broker_id()];
    }
    if !voters.contains(&shard.broker_id()) {
        return Vec::new();
    }
    let mut ids = voters.clone();
    ids.sort_unstable();
    ids
}

/// The journal knows who belongs to the quorum; the configuration only says where they are.
async fn check_members<H: ControllerHost>(shard: &Rc<H>, mut voters: Vec<BrokerId>) -> Result<(), Error> {
    let me = shard.broker_id();
    voters.sort_unstable();
    let configured = first_voters(shard);
    let names = |ids: &[BrokerId]| ids.iter().map(BrokerId::to_string).collect::<Vec<_>>().join(", ");
    if voters.is_empty() || configured.is_empty() || voters == configured {
        return Ok(());
    }
    // Neighbours begin with one voter and become more by themselves.
    if configured == [me] && !shard.controller_config().has_local_peers {
        return Err(Error::Unsuitable(format!(
            "the data directory {} belongs to a metadata quorum of node {}, but controller_quorum_voters lists {}: a \
             quorum formed without this node's metadata would be a different cluster; start with the voters of the \
             data directory, or see 'brokerctl quorum recover' if they are lost",
            shard.controller_config().data_dir.display(),
            names(&voters),
            names(&configured)
        )));
    }
    // It was standalone, and the others are meant to join it.
    if voters == [me]
        && let Some(other) = rejoin::foreign_voter(shard, &configured).await
    {
        return Err(Error::Unsuitable(format!(
            "this node is the only voter of its cluster, and node {other} of controller_quorum_voters belongs to another \
             cluster; clusters cannot be merged: start the other voters after this node, with empty data directories"
        )));
    }
    broker_log::warn!(
        voters = names(&voters),
        configured = names(&configured),
        "controller_quorum_voters differs from the voters in the metadata log, which take precedence"
    );
    Ok(())
}

/// Brings this node to where its image has everything that it had before, and itself.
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
    // Without partitions there is nothing that an old image could do harm to; but it has to be that of a cluster.
    while shard.image().cluster_id().is_nil() {
        let next = shard.metadata().applied.index() + 1;
        shard.metadata().applied.reach(next).await;
    }
    Ok(())
}

/// Gives a new cluster its id, and registers this process: it holds the directory, so an earlier process of the same node is gone.
async fn introduce_alone<H: ControllerHost>(shard: &Rc<H>) -> Result<(), ControllerError> {
    let controller = shard.metadata().controller.get().expect("started above");
    controller.active().await;
    let named = controller.commit(|image, context| Ok(create_cluster(image, context)));
    let config = shard.controller_config();
    let (id, rack, endpoints) = (shard.broker_id(), config.rack.clone(), config.client_endpoints.clone());
    let registered = controller.commit(move |image: &MetadataImage, context: &mut DecideContext<'_>| {
        let incarnation_id = context.new_id();
        let command = RegisterBroker { id, incarnation_id, rack, endpoints, fenced: false };
        register_broker(image, command, true)
    });
    named.await?;
    let (_, index) = registered.await?;
    // A recovery of the quorum leaves all partitions without a leader.
    let (_, elected) = controller.commit_view(|view| Ok(elect_missing_leaders(view))).await?;
    shard.metadata().applied.reach(index.max(elected)).await;
    Ok(())
}

fn read_identity<H: ControllerHost>(shard: &Rc<H>) -> Result<Option<Identity>, Error> {
    let node_id = shard.broker_id().0;
    let data_dir = &shard.controller_config().data_dir;
    let known = match shard.read_identity() {
        // The cluster then takes the directory for a new one, and its replicas catch up.
        Err(error) if error.kind() == ErrorKind::InvalidData && has_other_voters(&**shard) => {
            broker_log::warn!(%error, "replacing a damaged meta.properties");
            None
        }
        read => read.map_err(|source| Error::DataDir { path: data_dir.clone(), source })?,
    };
    match known {
        Some(known) if known.node_id != node_id => Err(Error::Unsuitable(format!(
            "the data directory {} belongs to node {} (meta.properties), but node_id is {}; start with node_id = {}, \
             or use a separate data directory for this node",
            data_dir.display(),
            known.node_id,
            node_id,
            known.node_id
        ))),
        known => Ok(known),
    }
}

/// The identity with an id for the directory, drawn now if it has none: it is on the disk before this node promises anything to others.
fn with_directory<H: ControllerHost>(shard: &Rc<H>, known: Option<Identity>) -> Result<Identity, Error> {
    let node_id = shard.broker_id().0;
    let known = known.unwrap_or(Identity { node_id, has_stale_logs: true, ..Identity::default() });
    if !known.directory_id.is_nil() {
        return Ok(known);
    }
    let directory_id = DecideContext { random: &mut || shard.random_bits() }.new_id();
    let known = Identity { directory_id, ..known };
    write_identity(shard, &known)?;
    Ok(known)
}

fn write_identity<H: ControllerHost>(shard: &Rc<H>, identity: &Identity) -> Result<(), Error> {
    let data_dir = &shard.controller_config().data_dir;
    shard.write_identity(identity).map_err(|source| Error::DataDir { path: data_dir.clone(), source })
}

/// From now on the data directory belongs to the image's cluster, if it did not yet.
fn settle_identity<H: ControllerHost>(shard: &Rc<H>, known: Identity) -> Result<(), Error> {
    let (data_dir, image) = (&shard.controller_config().data_dir, shard.image());
    let cluster_id = protocol::uuid_text(image.cluster_id());
    match &known.cluster_id {
        Some(known) if *known == cluster_id => {}
        Some(known) => {
            return Err(Error::Unsuitable(format!(
                "the data directory {} belongs to cluster {known} (meta.properties), but its metadata log belongs to \
                 cluster {cluster_id}: one of the files was copied from another cluster",
                data_dir.display(),
            )));
        }
        None => {
            let cluster_id = Some(cluster_id.clone());
            write_identity(shard, &Identity { cluster_id, ..known })?;
        }
    }
    shard.set_cluster_id(image.cluster_id());
    broker_log::info!(
        cluster_id,
        topics = image.topic_count(),
        partitions = image.partition_count(),
        "metadata loaded"
    );
    Ok(())
}
