//! The server side of a GSSAPI exchange. It needs a keytab, and never contacts the KDC.

use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use crate::gss::{Context, Credential, Usage, default_realm};
use crate::{LocalRules, NO_SECURITY_LAYER};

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
    pub fn check(&self) -> Result<(), String> {
        LocalRules::parse(&self.rules)?;
        std::fs::File::open(&self.keytab)
            .map_err(|error| format!("keytab {}: {error}", self.keytab.display()))?;
        self.credential().map(drop)
    }

    fn credential(&self) -> Result<Credential, String> {
        let keytab = [b"FILE:", self.keytab.as_os_str().as_bytes()].concat();
        Credential::acquire(Usage::Accept, self.principal.as_deref(), &[(c"keytab", &keytab)])
    }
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
    pub fn step(&mut self, message: &[u8]) -> Result<Step, String> {
        match self.expected {
            ExpectedMessage::Ticket => {
                let reply = self.context.accept(&self.service.credential()?, message)?;
                if !reply.is_empty() {
                    self.expected = ExpectedMessage::Acknowledgment;
                    return Ok(Step::Challenge(reply));
                }
            }
            ExpectedMessage::Acknowledgment if message.is_empty() => {}
            ExpectedMessage::Acknowledgment => return Err("expected an empty GSSAPI message".to_owned()),
            ExpectedMessage::SecurityLayer => return self.finish(message),
        }
        self.expected = ExpectedMessage::SecurityLayer;
        self.context.wrap(&NO_SECURITY_LAYER).map(Step::Challenge)
    }

    fn finish(&mut self, message: &[u8]) -> Result<Step, String> {
        let (principal, target) = self.context.principals()?;
        if self.service.principal.is_none() && target.split(['/', '@']).next() != Some(&self.service.name) {
            return Err(format!("the ticket is for {target}, but the service name is {}", self.service.name));
        }
        // As in Kafka, the authorization id after the choice is ignored: clients send anything there, and the
        // user is always the ticket's.
        if !matches!(self.context.unwrap(message)?[..], [1, _, _, _, ..]) {
            return Err("the client chose a security layer that was not offered".to_owned());
        }
        let realm = default_realm().or_else(|| Some(target.rsplit_once('@')?.1.to_owned()));
        let user = LocalRules::parse(&self.service.rules)?.user(&principal, &realm.unwrap_or_default());
        Ok(Step::Done { principal, user })
    }
}
