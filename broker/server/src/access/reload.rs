//! Reloads certificates, CRLs and the JWKS file when they change.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use broker_config::Listener;
use broker_engine::node::BrokerInfo;
use broker_runtime as runtime;
use broker_transport::net::listener::ListenerId;

use crate::security::jwks::{JwksCache, Source};
use crate::security::tls::{
    Fingerprint, ListenerTls, all_listeners, fingerprint, listener_fingerprint, load,
};
use crate::shard::Shard;

const LOGGER: &str = "broker::security::tls";

/// How often the files are polled for changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Fingerprints of the files as they were last read, whether or not they were valid.
struct WatchedFiles {
    listeners: Vec<(ListenerId, Listener, Fingerprint)>,
    /// The fingerprint of the JWKS file. `None` before the first poll.
    key_set: Option<Fingerprint>,
}

impl WatchedFiles {
    /// Reloads the changed files. Listeners are reloaded independently, so that one listener's invalid file
    /// does not block another's CRL update.
    fn reload(
        &mut self,
        info: &BrokerInfo,
        keys: &JwksCache,
    ) -> (Vec<(ListenerId, ListenerTls)>, Vec<String>) {
        let (mut reloaded, mut errors) = (Vec::new(), Vec::new());
        for (id, listener, previous) in &mut self.listeners {
            let Ok(listener_config) = info.config.for_listener(&listener.name) else { continue };
            let current = listener_fingerprint(&listener_config);
            if std::mem::replace(previous, current) != current {
                match load(&info.config, listener) {
                    Ok(tls) => reloaded.extend(tls.map(|tls| (*id, tls))),
                    Err(error) => errors.push(error.to_string()),
                }
            }
        }
        let current = Some(fingerprint(&Source::file(&info.config)));
        if std::mem::replace(&mut self.key_set, current) != current {
            errors.extend(keys.reload_file(&info.config).err().map(|error| error.to_string()));
        }
        (reloaded, errors)
    }
}

/// Reloads the listeners' files and the JWKS file when they change, until the broker stops. `loaded` holds
/// the result of [`load`] for each listener at startup. Runs on shard 0.
pub async fn reload_on_change(shard: Rc<Shard>, loaded: Vec<Option<ListenerTls>>) {
    let listeners = all_listeners(shard.config()).into_iter().zip(loaded).zip(0..);
    let listeners =
        listeners.filter_map(|((listener, tls), id)| Some((ListenerId(id), listener, tls?.fingerprint)));
    let mut watched = WatchedFiles { listeners: listeners.collect(), key_set: None };
    if watched.listeners.is_empty() && Source::file(shard.config()).is_none() {
        return;
    }
    while !shard.is_closing.get() {
        runtime::sleep(CHECK_INTERVAL).await;
        let (info, keys) = (Arc::clone(&shard.broker), Arc::clone(&shard.oauth_keys));
        let (reloaded, errors);
        // Reading the files would block the shard.
        ((reloaded, errors), watched) =
            shard.background.run(move || (watched.reload(&info, &keys), watched)).await;
        for error in errors {
            broker_log::error!(error, "cannot reload certificates or keys; keeping the previous ones");
            shard.metrics.failed_certificate_reloads.increment();
        }
        if !reloaded.is_empty() {
            install(&shard, reloaded.into()).await;
            broker_log::info!("reloaded certificates and keys for new connections");
        }
    }
}

/// Installs the listeners' new TLS configurations on all shards.
async fn install(shard: &Rc<Shard>, reloaded: Arc<[(ListenerId, ListenerTls)]>) {
    let install = move |shard: &Rc<Shard>| {
        let net = shard.net.get().expect("opened before clients are accepted");
        for (listener, tls) in reloaded.iter() {
            net.set_tls(*listener, tls.clone());
            if usize::from(listener.0) == shard.http.listener {
                shard.http.set_tls(tls);
            }
        }
        std::future::ready(())
    };
    shard.mesh.call_all(install).await;
}
