//! SASL credentials from `sasl.jaas.config`, a JAAS file, or librdkafka's settings.

use std::path::Path;

use kafka_client::Credentials;
use kafka_kerberos::Identity;
use protocol::jaas::{self, LoginModule};
use protocol::sasl::scram::Mechanism as Scram;
use protocol::sasl::{bearer, digest_md5, plain};
use protocol::{properties, redact};

use crate::oauth;
use crate::settings::{Properties, SettingsError, resolve_path};

/// The options of login modules whose values are paths.
const PATH_OPTIONS: [&str; 4] = ["keyTab", "ticketCache", "ssl.truststore.location", "ssl.keystore.location"];

pub(crate) fn read(props: &Properties) -> Result<Credentials, SettingsError> {
    let supported = [
        &Scram::ALL.map(Scram::name)[..],
        &[plain::NAME, bearer::NAME, kafka_kerberos::NAME, digest_md5::NAME],
    ]
    .concat();
    let module = login_module(props)?;
    let default =
        if module.class.ends_with(".DigestLoginModule") { digest_md5::NAME } else { kafka_kerberos::NAME };
    let requested = props.get(&["sasl.mechanism", "sasl.mechanisms"]).unwrap_or(default);
    let mechanism = *supported.iter().find(|name| **name == requested).ok_or_else(|| {
        let requested = redact::rejected(requested);
        SettingsError(format!(
            "sasl.mechanism = {requested} is not supported; allowed: {}",
            supported.join(", ")
        ))
    })?;

    let optional = |option: &str, name: &str| module.option(option).or(props.get(&[name])).map(str::to_owned);
    let required = |option: &str, name: &str| {
        optional(option, name).ok_or_else(|| {
            SettingsError(format!("no {option} is configured for sasl.mechanism = {mechanism}; set it in sasl.jaas.config or as {name}"))
        })
    };
    let mut credentials = Credentials { mechanism, ..Credentials::default() };
    match mechanism {
        bearer::NAME => credentials.bearer = Some(oauth::source(props.clone(), module.clone())?),
        kafka_kerberos::NAME => {
            props.jvm.apply_krb5_conf()?;
            let keytab =
                module.option("keyTab").filter(|_| module.is_enabled("useKeyTab")).map(str::to_owned);
            credentials.kerberos = Some(Identity {
                service: required("serviceName", "sasl.kerberos.service.name")?,
                principal: optional("principal", "sasl.kerberos.principal"),
                keytab: keytab
                    .or_else(|| Some(resolve_path(&props.file, props.get(&["sasl.kerberos.keytab"])?))),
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
fn login_module(props: &Properties) -> Result<LoginModule, SettingsError> {
    let file = props
        .jvm
        .jaas_file()
        .filter(|_| props.get(&["sasl.jaas.config"]).or(props.get(&["sasl.username"])).is_none());
    let modules = match (props.get(&["sasl.jaas.config"]), file) {
        (Some(text), _) => {
            jaas::parse_modules(text).map_err(|error| SettingsError(format!("sasl.jaas.config: {error}")))?
        }
        (None, Some(path)) => {
            let file_error = |error: String| SettingsError(format!("KAFKA_OPTS: {path}: {error}"));
            let bytes = std::fs::read(path).map_err(|error| file_error(error.to_string()))?;
            let sections = jaas::parse_file(&properties::decode(&bytes));
            sections.map_err(|error| file_error(error.to_string()))?.remove("KafkaClient").unwrap_or_default()
        }
        (None, None) => Vec::new(),
    };
    let mut module = modules.into_iter().next().unwrap_or_default();
    for (_, path) in module.options.iter_mut().filter(|(name, _)| PATH_OPTIONS.contains(&name.as_str())) {
        *path = resolve_path(file.map_or(&props.file, Path::new), jaas::without_file_scheme(path));
    }
    Ok(module)
}
