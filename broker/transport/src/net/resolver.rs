//! Host name resolution. The system's resolver blocks, for many seconds if a name server is down, so each
//! lookup has a thread of its own: it delays neither disk work nor other names.
//!
//! Concurrent requests for one name share a lookup. Names come from the settings and from the nodes'
//! registrations, never from clients, so there is at most one thread for each of their addresses.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::oneshot;

type Addresses = io::Result<Vec<SocketAddr>>;
/// The callers that wait for each lookup in progress, by host and port.
type Waiters = BTreeMap<(String, u16), Vec<oneshot::Sender<Addresses>>>;

static SYSTEM: Resolver = Resolver::new(|host, port| (host, port).to_socket_addrs().map(Iterator::collect));

/// Resolves a host name or IP address. Cancel-safe.
///
/// # Errors
/// The name cannot be resolved, or no thread can be started.
pub async fn resolve(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    match host.parse::<IpAddr>() {
        Ok(address) => Ok(vec![SocketAddr::new(address, port)]),
        Err(_) => SYSTEM.resolve(host, port).await,
    }
}

struct Resolver {
    look_up: fn(&str, u16) -> Addresses,
    waiters: Mutex<Waiters>,
}

impl Resolver {
    const fn new(look_up: fn(&str, u16) -> Addresses) -> Resolver {
        Resolver { look_up, waiters: Mutex::new(BTreeMap::new()) }
    }

    async fn resolve(&'static self, host: &str, port: u16) -> Addresses {
        self.subscribe(host, port)?.await.map_err(io::Error::other)?
    }

    /// Joins the lookup of this name, or starts it.
    fn subscribe(&'static self, host: &str, port: u16) -> io::Result<oneshot::Receiver<Addresses>> {
        let (sender, receiver) = oneshot::channel();
        let name = (host.to_owned(), port);
        let mut waiters = self.waiters();
        if !waiters.contains_key(&name) {
            let name = name.clone();
            std::thread::Builder::new().name("resolver".into()).spawn(move || self.complete(&name))?;
        }
        let senders = waiters.entry(name).or_default();
        senders.retain(|sender| !sender.is_closed());
        senders.push(sender);
        Ok(receiver)
    }

    fn complete(&self, name: &(String, u16)) {
        let (host, port) = name;
        let result = (self.look_up)(host, *port);
        let senders = self.waiters().remove(name).unwrap_or_default();
        for sender in senders {
            let copy =
                result.as_ref().map_err(|error| io::Error::new(error.kind(), format!("{host}: {error}")));
            // The caller may have timed out.
            let _ = sender.send(copy.cloned());
        }
    }

    fn waiters(&self) -> MutexGuard<'_, Waiters> {
        self.waiters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use super::*;
    use broker_runtime as runtime;
    use broker_runtime::spawn_executor;

    /// The name server does not respond for `slow` while this is locked.
    static OUTAGE: Mutex<()> = Mutex::new(());
    static SLOW_LOOKUPS: AtomicUsize = AtomicUsize::new(0);
    static RESOLVER: Resolver = Resolver::new(|host, port| {
        if host != "slow" {
            return Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))]);
        }
        SLOW_LOOKUPS.fetch_add(1, Ordering::SeqCst);
        drop(OUTAGE.lock());
        Err(io::Error::other("no response"))
    });

    #[test]
    fn a_lookup_that_hangs_delays_neither_disk_work_nor_other_names() {
        let outage = OUTAGE.lock().expect("not poisoned");
        let executor = spawn_executor(Default::default(), || async {
            let slow = [(); 3].map(|()| RESOLVER.subscribe("slow", 1).expect("a thread"));
            let others = async {
                glommio::executor().spawn_blocking(|| ()).await;
                RESOLVER.resolve("fast", 2).await
            };
            let fast = runtime::timeout(Duration::from_secs(60), others).await.expect("not blocked");
            assert_eq!(fast.expect("resolved"), [SocketAddr::from(([127, 0, 0, 1], 2))]);
            slow
        });
        let slow = executor.expect("an executor").join().expect("the test passes");
        drop(outage);
        for receiver in slow {
            let result = futures::executor::block_on(receiver).expect("completed");
            assert_eq!(result.expect_err("failed").to_string(), "slow: no response");
        }
        assert_eq!(SLOW_LOOKUPS.load(Ordering::SeqCst), 1, "concurrent requests share a lookup");
        assert!(RESOLVER.waiters().is_empty(), "a failure is not cached");
    }
}
