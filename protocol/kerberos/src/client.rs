//! The client side of a GSSAPI exchange, with mutual authentication.

use std::ffi::CStr;
use std::fs::File;
use std::sync::{Mutex, PoisonError};

use crate::gss::{Context, Credential, Usage};
use crate::{NO_SECURITY_LAYER, system};

/// The source of a client's tickets, and the service that they are for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Identity {
    /// `sasl.kerberos.service.name`
    pub service: String,
    /// `None` uses the principal of the keytab or the ticket cache.
    pub principal: Option<String>,
    /// `None` uses the ticket cache.
    pub keytab: Option<String>,
    /// `None` uses the default cache, which `kinit` fills.
    pub ticket_cache: Option<String>,
    /// `useTicketCache`: the keytab is used only if the cache has no valid ticket.
    pub prefers_cache: bool,
}

/// The client state of one GSSAPI login.
#[derive(Debug)]
pub struct ClientExchange<'i> {
    identity: &'i Identity,
    target: String,
    /// None before the first step.
    credential: Option<Credential>,
    context: Context,
    is_established: bool,
}

impl ClientExchange<'_> {
    /// A login to the server at `host:port`. As in the Java client, an IP address is resolved to its name,
    /// and a name is not canonicalized.
    pub fn new<'i>(identity: &'i Identity, address: &str) -> ClientExchange<'i> {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = host.parse().ok().and_then(system::host_name);
        let host = name.as_deref().unwrap_or(host);
        // The empty realm makes the library look it up.
        let target = format!("{}/{}@", identity.service, host.to_ascii_lowercase());
        ClientExchange {
            identity,
            target,
            credential: None,
            context: Context::default(),
            is_established: false,
        }
    }

    /// Processes the server's challenge, which is empty at first. Returns the response, and whether it is the
    /// last one.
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
        let _exclusive = CACHE.lock().unwrap_or_else(PoisonError::into_inner);
        let token = match &self.credential {
            None => self.begin()?,
            Some(credential) => {
                let token;
                (token, self.is_established) = self.context.initiate(credential, &self.target, challenge)?;
                token
            }
        };
        Ok((token, false))
    }

    /// Returns the first token.
    fn begin(&mut self) -> Result<Vec<u8>, String> {
        let Identity { principal, keytab, ticket_cache, prefers_cache, .. } = self.identity;
        let mut cache_failure = String::new();
        if *prefers_cache || keytab.is_none() {
            let store = ticket_cache.as_ref().map(|cache| (c"ccache", cache.as_bytes()));
            match self.begin_with(store.as_slice()) {
                Ok(token) => return Ok(token),
                Err(reason) => cache_failure = format!("ticket cache: {reason}; "),
            }
        }
        let Some(keytab) = keytab else {
            return Err(format!("{cache_failure}run kinit, or configure a keytab"));
        };
        let in_memory = format!("MEMORY:{keytab}:{principal:?}");
        self.begin_with(&[(c"client_keytab", keytab.as_bytes()), (c"ccache", in_memory.as_bytes())]).map_err(
            |reason| {
                // The library reports an unreadable keytab as an empty ticket cache.
                let unreadable = File::open(keytab.strip_prefix("FILE:").unwrap_or(keytab)).err();
                format!(
                    "{cache_failure}keytab {keytab}: {}",
                    unreadable.map_or(reason, |error| error.to_string())
                )
            },
        )
    }

    fn begin_with(&mut self, store: &[(&CStr, &[u8])]) -> Result<Vec<u8>, String> {
        let credential = Credential::acquire(Usage::Initiate, self.identity.principal.as_deref(), store)?;
        let mut context = Context::default();
        let token;
        (token, self.is_established) = context.initiate(&credential, &self.target, &[])?;
        (self.credential, self.context) = (Some(credential), context);
        Ok(token)
    }
}
