//! Valid settings that give less security than they appear to. Startup logs these warnings, and `--check`
//! prints them.

use coord::security::principal::GROUP_PREFIX;

use super::Config;
use super::listeners::{Listener, listener_key};
use crate::settings::security::{Authorizer, ClientAuth};

impl Config {
    /// One line for each warning.
    pub fn security_warnings(&self) -> Vec<String> {
        let listeners = self.client_listeners().unwrap_or_default();
        let mut warnings = self.oauth_warnings();
        if self.sasl_oauthbearer_groups_claim_name.is_some()
            && self.delegation_token_secret_key_file.is_some()
        {
            warnings.push(
                "Group: ACLs, including DENY, do not apply to clients with delegation tokens; OAuth users can therefore not \
                 manage such tokens, but existing ones stay valid"
                    .to_owned(),
            );
        }
        if self.sasl_oauthbearer_groups_claim_name.is_none()
            && let Some(group) =
                self.super_users.0.iter().find(|user| user.as_str().starts_with(GROUP_PREFIX))
        {
            warnings.push(format!(
                "{group} in super.users matches no client of this node; set sasl.oauthbearer.groups.claim.name"
            ));
        }
        if self.ssl_client_auth != ClientAuth::None && !listeners.iter().any(|entry| entry.protocol.has_tls())
        {
            warnings.push("ssl.client.auth has no effect: no listener uses SSL or SASL_SSL".to_owned());
        }
        if self.is_clustered()
            && self.cluster_secret_file.is_none()
            && self.cluster_authentication == super::security::ClusterAuthentication::None
        {
            warnings.push(
                "nodes do not authenticate each other, as with Kafka's PLAINTEXT controller listener: anyone who can reach the internal listener has \
                 full access; set cluster.secret.file on all nodes"
                    .to_owned(),
            );
        }
        let denies_all = self.authorizer_config().is_some_and(|authorizer| {
            authorizer.super_users.is_empty() && !authorizer.allow_everyone_if_no_acl_found
        });
        if denies_all && self.authorizer_class_name == Authorizer::Auto {
            let names: Vec<&str> = listeners.iter().map(|listener| listener.name.as_str()).collect();
            warnings.push(format!(
                "ACLs are enforced because clients authenticate, and there is no super user, so the clients of {} have no permissions unless ACLs \
                 exist; set super.users=User:NAME, or set authorizer.class.name= (empty) for Kafka's default of full access",
                names.join(" and ")
            ));
        }
        warnings.extend(listeners.iter().flat_map(|listener| self.listener_warnings(listener)));
        warnings
    }

    /// Warns if the audience or issuer of OAUTHBEARER tokens is not verified. Kafka would refuse to start.
    fn oauth_warnings(&self) -> Vec<String> {
        if self.sasl_oauthbearer_jwks_endpoint_url.is_none() {
            return Vec::new();
        }
        let claims = [
            (
                "audience",
                &self.sasl_oauthbearer_expected_audience,
                self.sasl_oauthbearer_allow_unverified_audience,
            ),
            ("issuer", &self.sasl_oauthbearer_expected_issuer, self.sasl_oauthbearer_allow_unverified_issuer),
        ];
        let is_set = |value: &Option<String>| {
            value.iter().any(|list| list.split(',').any(|item| !item.trim().is_empty()))
        };
        let unverified =
            claims.into_iter().filter(|(_, expected, is_allowed)| !is_set(expected) && !is_allowed);
        let warning = |claim| {
            format!(
                "sasl.oauthbearer.expected.{claim} is not set: OAUTHBEARER accepts validly signed tokens with any {claim}; set it, or set \
                 sasl.oauthbearer.allow.unverified.{claim}=true"
            )
        };
        unverified.map(|(claim, ..)| warning(claim)).collect()
    }

    fn listener_warnings(&self, listener: &Listener) -> Vec<String> {
        let Listener { name, protocol, .. } = listener;
        let Ok(listener_config) = self.for_listener(name) else { return Vec::new() };
        let requests_certificates = listener_config.ssl_client_auth != ClientAuth::None;
        let has_own_client_auth =
            self.listener_overrides.contains_key(&listener_key(name, "ssl_client_auth"));
        let mut warnings = Vec::new();
        if !protocol.has_tls() && requests_certificates && has_own_client_auth {
            warnings.push(format!("listener {name}: ssl.client.auth has no effect with {}", protocol.name()));
        }
        if protocol.has_tls() && !requests_certificates && listener_config.ssl_crl_location.is_some() {
            warnings.push(format!("listener {name}: ssl.crl.location has no effect without ssl.client.auth"));
        }
        if protocol.has_sasl() && listener_config.offered_mechanisms(*protocol).is_empty() {
            warnings.push(format!(
                "listener {name}: no SASL mechanism is available, so no client can authenticate; PLAIN and OAUTHBEARER require TLS or \
                 sasl.plain.without.tls=true, OAUTHBEARER requires sasl.oauthbearer.jwks.endpoint.url, and GSSAPI requires sasl.kerberos.keytab"
            ));
        }
        warnings
    }
}
