//! The client side of a GSSAPI exchange, with mutual authentication.

use std::ffi::CStr;
use std::fs::File;
use std::sync::{Mutex, PoisonError};

use crate::gss::{Context, Credential, GssError, Usage};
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

/// Why a client cannot log in. `cache` is the ticket cache's failure, if it was tried.
#[derive(Debug, thiserror::Error)]
pub enum InitiateError {
    #[error("{}run kinit, or configure a keytab", cache_failure(.cache))]
    NoKeytab { cache: Option<GssError> },
    #[error("{}keytab {keytab}: {error}", cache_failure(.cache))]
    KeytabUnreadable { cache: Option<GssError>, keytab: String, error: std::io::Error },
    #[error("{}keytab {keytab}: {error}", cache_failure(.cache))]
    KeytabRejected { cache: Option<GssError>, keytab: String, error: GssError },
    #[error("the server requires a SASL security layer")]
    SecurityLayerRequired,
    #[error(transparent)]
    Gss(#[from] GssError),
}

fn cache_failure(error: &Option<GssError>) -> String {
    error.as_ref().map(|error| format!("ticket cache: {error}; ")).unwrap_or_default()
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
    pub fn step(&mut self, challenge: &[u8]) -> Result<(Vec<u8>, bool), InitiateError> {
        /// Concurrent first logins would reinitialize each other's in-memory cache.
        static CACHE: Mutex<()> = Mutex::new(());
        if self.is_established {
            if self.context.unwrap(challenge)?.first().is_none_or(|layers| layers & NO_SECURITY_LAYER[0] == 0)
            {
                return Err(InitiateError::SecurityLayerRequired);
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
    fn begin(&mut self) -> Result<Vec<u8>, InitiateError> {
        let Identity { principal, keytab, ticket_cache, prefers_cache, .. } = self.identity;
        let mut cache = None;
        if *prefers_cache || keytab.is_none() {
            let store = ticket_cache.as_ref().map(|cache| (c"ccache", cache.as_bytes()));
            match self.begin_with(store.as_slice()) {
                Ok(token) => return Ok(token),
                Err(error) => cache = Some(error),
            }
        }
        let Some(keytab) = keytab else {
            return Err(InitiateError::NoKeytab { cache });
        };
        let in_memory = format!("MEMORY:{keytab}:{principal:?}");
        self.begin_with(&[(c"client_keytab", keytab.as_bytes()), (c"ccache", in_memory.as_bytes())]).map_err(
            |error| {
                // The library reports an unreadable keytab as an empty ticket cache.
                match File::open(keytab.strip_prefix("FILE:").unwrap_or(keytab)) {
                    Ok(_) => InitiateError::KeytabRejected { cache, keytab: keytab.clone(), error },
                    Err(error) => InitiateError::KeytabUnreadable { cache, keytab: keytab.clone(), error },
                }
            },
        )
    }

    fn begin_with(&mut self, store: &[(&CStr, &[u8])]) -> Result<Vec<u8>, GssError> {
        let credential = Credential::acquire(Usage::Initiate, self.identity.principal.as_deref(), store)?;
        let mut context = Context::default();
        let token;
        (token, self.is_established) = context.initiate(&credential, &self.target, &[])?;
        (self.credential, self.context) = (Some(credential), context);
        Ok(token)
    }
}
