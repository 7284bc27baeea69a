//! Builds the object store client for a URL, without sending any request.

use std::sync::Arc;
use std::time::Duration;

use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, RetryConfig};
use protocol::redact;

use crate::credentials::{AWS, AZURE, GOOGLE};
use crate::error::{OpenError, UrlError};

/// The retry deadline of a failing request, and the read timeout.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The `remote_*` settings that locate the bucket.
#[derive(Debug, Clone, Copy)]
pub struct Location<'a> {
    /// `s3://`, `gs://` or `az://` with a bucket and an optional prefix, or `file://` with a directory.
    pub url: &'a str,
    /// Replaces the cloud's own endpoint.
    pub endpoint: Option<&'a str>,
    /// The region of an S3 bucket.
    pub region: Option<&'a str>,
    /// `environment`, `instance`, or the path of a file.
    pub credentials: &'a str,
}

/// The clients of a bucket.
pub(crate) struct Connection {
    pub store: Arc<dyn ObjectStore>,
    /// For S3, a client that sends checksum headers.
    pub checksummed: Option<Arc<dyn ObjectStore>>,
    /// The prefix of all object names.
    pub prefix: Path,
}

impl Location<'_> {
    pub(crate) fn connect(&self) -> Result<Connection, OpenError> {
        let invalid =
            |error: UrlError| OpenError::Url { url: redact::rejected(self.url), error: Box::new(error) };
        let (scheme, rest) = self.url.split_once("://").unwrap_or_default();
        if scheme == "file" && rest.starts_with('/') {
            // The directory must exist: creating it would mask an unmounted file system.
            std::fs::read_dir(rest).map_err(|error| invalid(error.into()))?;
            let store = LocalFileSystem::new_with_prefix(rest).map_err(|error| invalid(error.into()))?;
            return Ok(Connection {
                store: shared(store.with_fsync(true)),
                checksummed: None,
                prefix: Path::default(),
            });
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_bucket =
            !bucket.is_empty() && bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        // reqwest uses the process-wide crypto provider. Installing it fails only if one is already
        // installed.
        _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
        let options = ClientOptions::new()
            .with_allow_http(self.is_plain_http()?)
            .with_timeout(4 * TIMEOUT)
            .with_read_timeout(TIMEOUT);
        let backoff = BackoffConfig { max_backoff: Duration::from_secs(2), ..BackoffConfig::default() };
        let retry = RetryConfig { backoff, retry_timeout: TIMEOUT, ..RetryConfig::default() };
        let mut checksummed = None;
        let store = match scheme {
            "s3" if is_bucket => {
                let builder = AmazonS3Builder::new().with_client_options(options).with_retry(retry);
                let builder = AWS
                    .options(self.credentials)?
                    .into_iter()
                    .fold(builder, |builder, (key, value)| builder.with_config(key, value));
                let builder = self.endpoint.into_iter().fold(builder, |builder, url| {
                    builder.with_config(object_store::aws::AmazonS3ConfigKey::S3Endpoint, url)
                });
                let builder = self
                    .region
                    .into_iter()
                    .fold(builder, AmazonS3Builder::with_region)
                    .with_bucket_name(bucket);
                builder.clone().build().and_then(|plain| {
                    let builder = builder.with_credentials(Arc::clone(plain.credentials()));
                    checksummed = Some(shared(builder.with_checksum_algorithm(Checksum::SHA256).build()?));
                    Ok(shared(plain))
                })
            }
            "gs" if is_bucket => {
                let builder = GoogleCloudStorageBuilder::new().with_client_options(options).with_retry(retry);
                let builder = GOOGLE
                    .options(self.credentials)?
                    .into_iter()
                    .fold(builder, |builder, (key, value)| builder.with_config(key, value));
                self.endpoint
                    .into_iter()
                    .fold(builder, GoogleCloudStorageBuilder::with_base_url)
                    .with_bucket_name(bucket)
                    .build()
                    .map(shared)
            }
            "az" if is_bucket => {
                let builder = MicrosoftAzureBuilder::new().with_client_options(options).with_retry(retry);
                let builder = AZURE
                    .options(self.credentials)?
                    .into_iter()
                    .fold(builder, |builder, (key, value)| builder.with_config(key, value));
                self.endpoint
                    .map(str::to_owned)
                    .into_iter()
                    .fold(builder, MicrosoftAzureBuilder::with_endpoint)
                    .with_container_name(bucket)
                    .build()
                    .map(shared)
            }
            _ => {
                return Err(invalid(UrlError::Syntax));
            }
        };
        Ok(Connection {
            store: store.map_err(|error| invalid(UrlError::Client(error)))?,
            checksummed,
            prefix: Path::parse(prefix).map_err(|error| invalid(error.into()))?,
        })
    }

    fn is_plain_http(&self) -> Result<bool, OpenError> {
        let Some(endpoint) = self.endpoint else { return Ok(false) };
        if endpoint.contains('@') {
            return Err(OpenError::CredentialsInEndpoint);
        }
        match endpoint.split_once("://") {
            Some((scheme @ ("http" | "https"), host))
                if url::Url::parse(endpoint).is_ok() && host.chars().all(|c| c.is_ascii_graphic()) =>
            {
                Ok(scheme == "http")
            }
            _ => Err(OpenError::InvalidEndpoint(redact::rejected(endpoint))),
        }
    }
}

fn shared(store: impl ObjectStore) -> Arc<dyn ObjectStore> {
    Arc::new(store)
}
