//! The system properties in `KAFKA_OPTS` that affect how Kafka's tools connect.

use std::path::Path;

use protocol::jaas;

use crate::settings::{Secret, SettingsError, Tls};

const TRUSTSTORE: &str = "javax.net.ssl.trustStore";
const KRB5_CONF: &str = "java.security.krb5.conf";

/// A JVM command line with `-Dname=value` system properties.
#[derive(Clone, Default)]
pub struct JvmOptions(pub(crate) String);

impl JvmOptions {
    /// Reads `KAFKA_OPTS`.
    pub fn from_environment() -> JvmOptions {
        JvmOptions(std::env::var("KAFKA_OPTS").unwrap_or_default())
    }

    /// Makes the Kerberos library read the `krb5.conf` that the options name. Call it before the program
    /// starts a thread.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or if the program has already started a thread.
    pub fn apply_krb5_conf(&self) -> Result<(), SettingsError> {
        let Some(file) = self.file(KRB5_CONF)? else { return Ok(()) };
        kafka_kerberos::set_config_file(file)
            .map_err(|reason| SettingsError(format!("KAFKA_OPTS: {KRB5_CONF}: {reason}")))
    }

    /// The JVM's truststore replaces the system's CAs. Kafka's clients do not use the JVM's keystore.
    pub(crate) fn apply_truststore(&self, tls: &mut Tls) -> Result<(), SettingsError> {
        if tls.authorities.is_none()
            && tls.inline_authorities.is_none()
            && let Some(file) = self.file(TRUSTSTORE)?
        {
            let password = jaas::system_property(&self.0, "javax.net.ssl.trustStorePassword");
            tls.authorities = Some(file.to_owned());
            tls.truststore_password = password.map(|password| Secret(password.to_owned()));
        }
        Ok(())
    }

    pub(crate) fn jaas_file(&self) -> Option<&str> {
        jaas::file_in_jvm_options(&self.0)
    }

    fn file(&self, property: &str) -> Result<Option<&Path>, SettingsError> {
        let Some(file) = jaas::system_property(&self.0, property).filter(|file| !file.is_empty()) else {
            return Ok(None);
        };
        match std::fs::File::open(file) {
            Ok(_) => Ok(Some(Path::new(file))),
            Err(error) => Err(SettingsError(format!("KAFKA_OPTS: {property}: cannot read {file}: {error}"))),
        }
    }
}
