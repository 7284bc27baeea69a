//! SASL credentials from `sasl.jaas.config`, a JAAS file, or librdkafka's settings.

use std::path::Path;

use kafka_client::Credentials;
use kafka_kerberos::Identity;
use protocol::jaas::{self, LoginModule};
use protocol::sasl::scram::Mechanism as Scram;
use protocol::sasl::{bearer, digest_md5, plain};
use protocol::{properties, redact};

use crate::oauth;
use crate::settings::{Properties, SettingsError, find_beside};

/// The options of login modules whose values are paths.
const PATH_OPTIONS: [&str; 4] = ["keyTab", "ticketCache", "ssl.truststore.location", "ssl.keystore.location"];

pub(crate) fn read(all: &Properties) -> Result<Credentials, SettingsError> {
    let known = [
        &Scram::ALL.map(Scram::name)[..],
        &[plain::NAME, bearer::NAME, kafka_kerberos::NAME, digest_md5::NAME],
    ]
    .concat();
    let module = login_module(all)?;
    let default =
        if module.class.ends_with(".DigestLoginModule") { digest_md5::NAME } else { kafka_kerberos::NAME };
    let wanted = all.get(&["sasl.mechanism", "sasl.mechanisms"]).unwrap_or(default);
    let mechanism = *known.iter().find(|name| **name == wanted).ok_or_else(|| {
        let wanted = redact::rejected(wanted);
        SettingsError(format!("sasl.mechanism = {wanted} is not supported; allowed: {}", known.join(", ")))
    })?;

    let optional = |option: &str, name: &str| module.option(option).or(all.get(&[name])).map(str::to_owned);
    let required = |option: &str, name: &str| {
        optional(option, name).ok_or_else(|| {
            SettingsError(format!("no {option} is configured for sasl.mechanism = {mechanism}; set it in sasl.jaas.config or as {name}"))
        })
    };
    let mut credentials = Credentials { mechanism, ..Credentials::default() };
    match mechanism {
        bearer::NAME => credentials.bearer = Some(oauth::source(all.clone(), module.clone())?),
        kafka_kerberos::NAME => {
            all.jvm.apply_krb5_conf()?;
            let keytab =
                module.option("keyTab").filter(|_| module.is_enabled("useKeyTab")).map(str::to_owned);
            credentials.kerberos = Some(Identity {
                service: required("serviceName", "sasl.kerberos.service.name")?,
                principal: optional("principal", "sasl.kerberos.principal"),
                keytab: keytab.or_else(|| Some(find_beside(&all.file, all.get(&["sasl.kerberos.keytab"])?))),
                ticket_cache: module.option("ticketCache").map(str::to_owned),
                prefers_cache: module.is_enabled("useTicketCache"),
            });
        }
        _ => {
            credentials.user = required("username", "sasl.username")?;
            credentials.password = required("password", "sasl.password")?;
            credentials.is_token = module.is_enabled("tokenauth");
        }
    }
    Ok(credentials)
}

/// Returns the login module of `sasl.jaas.config`, or else of the section `KafkaClient` in the JAAS file that
/// `KAFKA_OPTS` names.
fn login_module(all: &Properties) -> Result<LoginModule, SettingsError> {
    let file = all
        .jvm
        .jaas_file()
        .filter(|_| all.get(&["sasl.jaas.config"]).or(all.get(&["sasl.username"])).is_none());
    let modules = match (all.get(&["sasl.jaas.config"]), file) {
        (Some(text), _) => {
            jaas::parse_modules(text).map_err(|error| SettingsError(format!("sasl.jaas.config: {error}")))?
        }
        (None, Some(path)) => {
            let wrong = |error: String| SettingsError(format!("KAFKA_OPTS: {path}: {error}"));
            let bytes = std::fs::read(path).map_err(|error| wrong(error.to_string()))?;
            let sections = jaas::parse_file(&properties::decode(&bytes));
            sections.map_err(|error| wrong(error.to_string()))?.remove("KafkaClient").unwrap_or_default()
        }
        (None, None) => Vec::new(),
    };
    let mut module = modules.into_iter().next().unwrap_or_default();
    for (_, path) in module.options.iter_mut().filter(|(name, _)| PATH_OPTIONS.contains(&name.as_str())) {
        *path = find_beside(file.map_or(&all.file, Path::new), jaas::without_file_scheme(path));
    }
    Ok(module)
}
