//! The server side of a GSSAPI exchange. It needs a keytab, and never contacts the KDC.

use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use crate::gss::{Context, Credential, GssError, Usage, default_realm};
use crate::{LocalRules, NO_SECURITY_LAYER, RulesError};

/// The Kerberos service for which a listener accepts tickets.
#[derive(Debug, Clone)]
pub struct Service {
    /// Read for every login, so that keys can be rotated.
    pub keytab: PathBuf,
    /// The only principal to accept tickets for.
    pub principal: Option<String>,
    /// Without `principal`, the first component of the accepted principals.
    pub name: String,
    /// See [`LocalRules`].
    pub rules: String,
}

impl Service {
    /// Checks the rules, the library and the keytab.
    pub fn check(&self) -> Result<(), AcceptError> {
        LocalRules::parse(&self.rules)?;
        std::fs::File::open(&self.keytab)
            .map_err(|error| AcceptError::KeytabUnreadable { keytab: self.keytab.clone(), error })?;
        self.credential()?;
        Ok(())
    }

    fn credential(&self) -> Result<Credential, GssError> {
        let keytab = [b"FILE:", self.keytab.as_os_str().as_bytes()].concat();
        Credential::acquire(Usage::Accept, self.principal.as_deref(), &[(c"keytab", &keytab)])
    }
}

/// Why a service cannot accept a login.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    #[error("keytab {keytab}: {error}")]
    KeytabUnreadable { keytab: PathBuf, error: std::io::Error },
    #[error("expected an empty GSSAPI message")]
    ExpectedEmptyMessage,
    #[error("the ticket is for {target}, but the service name is {service}")]
    WrongService { target: String, service: String },
    #[error("the client chose a security layer that was not offered")]
    SecurityLayerNotOffered,
    #[error(transparent)]
    Rules(#[from] RulesError),
    #[error(transparent)]
    Gss(#[from] GssError),
}

/// The outcome of a client's message.
#[derive(Debug)]
pub enum Step {
    /// The exchange continues with this message.
    Challenge(Vec<u8>),
    /// The client is authenticated.
    Done {
        /// The client's full principal.
        principal: String,
        /// The user name that the rules map the principal to; `None` if no rule applies.
        user: Option<String>,
    },
}

/// The server state of one GSSAPI login. It must not be used after an error.
#[derive(Debug)]
pub struct ServerExchange {
    service: Service,
    context: Context,
    expected: ExpectedMessage,
}

#[derive(Debug)]
enum ExpectedMessage {
    Ticket,
    Acknowledgment,
    SecurityLayer,
}

impl ServerExchange {
    /// An exchange that waits for the ticket. Does not block.
    pub fn new(service: Service) -> ServerExchange {
        ServerExchange { service, context: Context::default(), expected: ExpectedMessage::Ticket }
    }

    /// Processes the client's next message. The error text is intended for the log.
    pub fn step(&mut self, message: &[u8]) -> Result<Step, AcceptError> {
        match self.expected {
            ExpectedMessage::Ticket => {
                let reply = self.context.accept(&self.service.credential()?, message)?;
                if !reply.is_empty() {
                    self.expected = ExpectedMessage::Acknowledgment;
                    return Ok(Step::Challenge(reply));
                }
            }
            ExpectedMessage::Acknowledgment if message.is_empty() => {}
            ExpectedMessage::Acknowledgment => return Err(AcceptError::ExpectedEmptyMessage),
            ExpectedMessage::SecurityLayer => return self.finish(message),
        }
        self.expected = ExpectedMessage::SecurityLayer;
        Ok(Step::Challenge(self.context.wrap(&NO_SECURITY_LAYER)?))
    }

    fn finish(&mut self, message: &[u8]) -> Result<Step, AcceptError> {
        let (principal, target) = self.context.principals()?;
        if self.service.principal.is_none() && target.split(['/', '@']).next() != Some(&self.service.name) {
            return Err(AcceptError::WrongService { target, service: self.service.name.clone() });
        }
        // As in Kafka, the authorization id after the choice is ignored: clients send anything there, and the
        // user is always the ticket's.
        if !matches!(self.context.unwrap(message)?[..], [1, _, _, _, ..]) {
            return Err(AcceptError::SecurityLayerNotOffered);
        }
        let realm = default_realm().or_else(|| Some(target.rsplit_once('@')?.1.to_owned()));
        let user = LocalRules::parse(&self.service.rules)?.user(&principal, &realm.unwrap_or_default());
        Ok(Step::Done { principal, user })
    }
}
