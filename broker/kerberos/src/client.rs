//! The client's side, with mutual authentication.

use std::sync::{Mutex, PoisonError};

use crate::NO_SECURITY_LAYER;
use crate::gss::{Context, Credential, Usage};

/// Where a client's tickets come from, and which service they are for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    /// `sasl.kerberos.service.name`
    pub service: String,
    /// None: that of the keytab or the ticket cache.
    pub principal: Option<String>,
    /// None: the ticket cache is used.
    pub keytab: Option<String>,
    /// None: the default cache, which `kinit` fills.
    pub ticket_cache: Option<String>,
}

/// One login.
#[derive(Debug)]
pub struct ClientExchange<'i> {
    identity: &'i Identity,
    target: String,
    context: Context,
    is_established: bool,
}

impl ClientExchange<'_> {
    /// A login to the server at `host:port`. As in the Java client, the host name is not canonicalized.
    pub fn new<'i>(identity: &'i Identity, address: &str) -> ClientExchange<'i> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        // The empty realm makes the library look it up.
        let target = format!("{}/{}@", identity.service, host.to_ascii_lowercase());
        ClientExchange { identity, target, context: Context::default(), is_established: false }
    }

    /// Takes the server's message, which is empty at first. Returns the response, and whether it is the last one.
    pub fn step(&mut self, challenge: &[u8]) -> Result<(Vec<u8>, bool), String> {
        /// Concurrent first logins would reinitialize each other's in-memory cache.
        static CACHE: Mutex<()> = Mutex::new(());
        if self.is_established {
            if self.context.unwrap(challenge)?.first().is_none_or(|layers| layers & NO_SECURITY_LAYER[0] == 0)
            {
                return Err("the server requires a SASL security layer".to_owned());
            }
            return Ok((self.context.wrap(&NO_SECURITY_LAYER)?, true));
        }
        let Identity { principal, keytab, ticket_cache, .. } = self.identity;
        let in_memory = keytab.as_ref().map(|keytab| format!("MEMORY:{keytab}:{principal:?}"));
        let store =
            [(c"client_keytab", keytab.as_ref()), (c"ccache", in_memory.as_ref().or(ticket_cache.as_ref()))];
        let store: Vec<_> =
            store.into_iter().filter_map(|(key, value)| Some((key, value?.as_bytes()))).collect();
        let _exclusive = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
        let credential = Credential::acquire(Usage::Initiate, principal.as_deref(), &store)?;
        let token;
        (token, self.is_established) = self.context.initiate(&credential, &self.target, challenge)?;
        Ok((token, false))
    }
}
