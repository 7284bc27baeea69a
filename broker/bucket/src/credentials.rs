//! Loads the credentials of the object store.
//!
//! Without keys, every cloud client falls back to the instance metadata service. That must happen only if the
//! operator has chosen it.

use crate::error::{FileError, OpenError};

/// A cloud's environment variables.
pub(crate) struct Provider {
    prefix: &'static str,
    /// Each of these sets authenticates without the metadata service.
    credential_sets: &'static [&'static [&'static str]],
}

pub(crate) const AWS: Provider = Provider {
    prefix: "AWS_",
    credential_sets: &[
        &["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
        &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
        // EKS Pod Identity.
        &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
    ],
};
pub(crate) const GOOGLE: Provider = Provider {
    prefix: "GOOGLE_",
    credential_sets: &[
        &["GOOGLE_SERVICE_ACCOUNT"],
        &["GOOGLE_SERVICE_ACCOUNT_KEY"],
        &["GOOGLE_APPLICATION_CREDENTIALS"],
    ],
};
pub(crate) const AZURE: Provider = Provider {
    prefix: "AZURE_",
    credential_sets: &[
        &["AZURE_STORAGE_ACCOUNT_KEY"],
        &["AZURE_STORAGE_SAS_TOKEN"],
        &["AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_CLIENT_SECRET"],
        &["AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_FEDERATED_TOKEN_FILE"],
    ],
};

impl Provider {
    /// The client's options from `source`, which is the value of `remote_credentials`.
    pub(crate) fn options<K: std::str::FromStr>(&self, source: &str) -> Result<Vec<(K, String)>, OpenError> {
        let mut variables = match source {
            "environment" | "instance" => std::env::vars_os()
                .filter_map(|(name, value)| {
                    Some((name.into_string().ok()?, value.to_str()?.trim().to_owned()))
                })
                .collect(),
            path => {
                read_file(path).map_err(|error| OpenError::CredentialsFile { path: path.into(), error })?
            }
        };
        variables.retain(|(name, value)| name.starts_with(self.prefix) && !value.is_empty());
        if let Some((_, host)) = variables.iter_mut().find(|(name, _)| name == "AZURE_AUTHORITY_HOST") {
            // Workload identity sets it with a trailing slash, and the client adds another.
            host.truncate(host.trim_end_matches('/').len());
        }
        let has = |required: &&str| variables.iter().any(|(name, _)| name == required);
        if source != "instance" && !self.credential_sets.iter().any(|names| names.iter().all(has)) {
            let sets: Vec<String> = self.credential_sets.iter().map(|names| names.join(" and ")).collect();
            return Err(OpenError::NoCredentials { origin: source.to_owned(), sets });
        }
        Ok(variables
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value)))
            .collect())
    }
}

/// Reads `NAME=value` lines, as in an environment file or an AWS credentials file with one profile.
fn read_file(path: &str) -> Result<Vec<(String, String)>, FileError> {
    let text = protocol::properties::decode(&std::fs::read(path)?);
    let mut variables: Vec<(String, String)> = Vec::new();
    for line in text.split(['\r', '\n']).map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
        let Some((name, value)) = line.trim_start_matches("export ").split_once('=') else { continue };
        let name = name.trim().to_ascii_uppercase();
        if variables.iter().any(|(known, _)| *known == name) {
            return Err(FileError::DuplicateVariable(name));
        }
        variables.push((name, value.trim().trim_matches(['"', '\'']).to_owned()));
    }
    Ok(variables)
}

#[cfg(test)]
mod tests {
    use object_store::{aws::AmazonS3ConfigKey, azure::AzureConfigKey, gcp::GoogleConfigKey};

    use super::*;

    fn options<K: std::str::FromStr>(provider: &Provider, text: &str) -> Result<Vec<String>, OpenError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        Ok(provider
            .options::<K>(file.path().to_str().unwrap())?
            .into_iter()
            .map(|(_, value)| value)
            .collect())
    }

    fn check<K: std::str::FromStr>(provider: &Provider) {
        for names in provider.credential_sets {
            let lines: Vec<_> = names.iter().map(|name| format!("{name}=x\n")).collect();
            assert_eq!(
                options::<K>(provider, &lines.concat()).unwrap().len(),
                names.len(),
                "the client ignores one of {names:?}"
            );
            assert!(
                options::<K>(provider, &lines[1..].concat())
                    .unwrap_err()
                    .to_string()
                    .contains("no keys found")
            );
        }
    }

    #[test]
    fn incomplete_keys_never_fall_back_to_the_metadata_service() {
        check::<AmazonS3ConfigKey>(&AWS);
        check::<GoogleConfigKey>(&GOOGLE);
        check::<AzureConfigKey>(&AZURE);
    }

    #[test]
    fn credential_files_may_have_a_bom_comments_exports_and_quotes() {
        for text in [
            "\u{feff}[default]\r\naws_access_key_id = a\r\naws_secret_access_key = b=\r\n",
            "# keys\nexport AWS_ACCESS_KEY_ID='a'\nAWS_SECRET_ACCESS_KEY=\"b=\" ",
        ] {
            assert_eq!(options::<AmazonS3ConfigKey>(&AWS, text).unwrap(), ["a", "b="]);
            assert!(
                options::<AmazonS3ConfigKey>(&AWS, &format!("{text}\n{text}"))
                    .unwrap_err()
                    .to_string()
                    .contains("twice")
            );
        }
    }
}
