//! The summary that the broker prints when it is ready.

use broker_config::{ClientListener, Cores, Durability, SecurityProtocol};
use broker_engine::node::BrokerInfo;

use super::ports::PortTable;

pub(super) fn summary(info: &BrokerInfo) -> String {
    let config = &info.config;
    let online = info.data_dirs.paths().map(|path| path.canonicalize().unwrap_or_else(|_| path.to_owned()));
    let offline = info.data_dirs.offline.iter().map(|path| format!("{} (offline)", path.display()));
    let data_dirs: Vec<String> = online.map(|path| path.display().to_string()).chain(offline).collect();
    let clients = info.listeners.iter().map(|listener| {
        let ClientListener { name, address, advertised, protocol } = listener;
        let suffix = match info.listeners.len() {
            1 if *protocol == SecurityProtocol::Plaintext => String::new(),
            _ if **name == *protocol.name() => format!(", {name}"),
            _ => format!(", {name}: {}", protocol.name()),
        };
        format!("\x20 clients     {address} (advertised as {advertised}{suffix})\n")
    });
    let cluster = info.cluster.as_ref().map_or_else(String::new, |cluster| {
        format!("\x20 cluster     {} (advertised as {})\n", cluster.address, cluster.advertised)
    });
    let zookeeper = info.zookeeper_address.get().map_or_else(String::new, |address| {
        format!("\x20 zookeeper   {address} (ZooKeeper clients and tools with --zookeeper)\n")
    });
    let durability = match config.durability {
        Durability::Sync => "sync (acknowledged records survive a power failure)",
        Durability::Write => "write (a power failure can lose acknowledged records)",
    };
    let build = match broker_admin::pages::IS_DEVELOPMENT_BUILD {
        true => "\x20 build       development; for production, use: cargo run --release --bin broker\n",
        false => "",
    };
    format!(
        "broker {version} is ready (node {node})\n\
         {clients}\
         \x20 admin       http://{admin}/ (console, metrics, health)\n\
         {zookeeper}\
         {cluster}\
         \x20 data        {data}\n\
         \x20 cores       {cores}\n\
         \x20 memory      {memory} MiB\n\
         \x20 durability  {durability}\n\
         {build}\
         \n{ports}\n\
         Press Ctrl-C to stop.\n",
        version = env!("CARGO_PKG_VERSION"),
        ports = PortTable::bound(info),
        cluster = cluster,
        zookeeper = zookeeper,
        node = config.node_id,
        clients = clients.collect::<String>(),
        admin = info.admin_address,
        data = data_dirs.join(", "),
        cores = describe_cores(info),
        memory = (info.shard_memory_bytes * info.shard_count() as u64) >> 20,
    )
}

fn describe_cores(info: &BrokerInfo) -> String {
    if !info.cores_are_pinned {
        return format!("not pinned ({} shards)", info.shard_count());
    }
    let repeated = info.cores.iter().skip(1).position(|core| *core == info.cores[0]);
    match repeated {
        None => format!("{} (one shard per core)", Cores::List(info.cores.clone())),
        Some(last) => {
            format!("{} ({} shards)", Cores::List(info.cores[..=last].to_vec()), info.shard_count())
        }
    }
}
