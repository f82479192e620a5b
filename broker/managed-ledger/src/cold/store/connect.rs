//! Creates a store from a URL. Credentials come from the environment or from files that it names, never from a tenant or the URL.

use std::sync::Arc;

use object_store::{
    ClientOptions, RetryConfig,
    aws::{AmazonS3Builder, S3ConditionalPut},
    azure::MicrosoftAzureBuilder,
    gcp::GoogleCloudStorageBuilder,
    local::LocalFileSystem,
};

use super::{ColdStorage, ColdStorageConfig};

/// The reason why cold storage cannot be used as configured. An operator must fix it.
#[derive(Debug, thiserror::Error)]
pub enum ColdStorageError {
    /// Not one of the URLs this understands.
    #[error(
        "{url} is no cold storage: {why} (s3://bucket/prefix, gs://, az:// or file:///directory)"
    )]
    Url { url: String, why: &'static str },
    /// The region, endpoint or credentials in the environment are invalid.
    #[error("cold storage at {url} cannot be set up: {why}")]
    Setup { url: String, why: String },
    /// Nobody has ever used this directory.
    #[error("{url} names a directory that does not exist: check the spelling, or mount it")]
    NoDirectory { url: String },
}

impl ColdStorage {
    /// Cold storage at `s3://bucket/prefix`, `gs://bucket/prefix`, `az://container/prefix` or `file:///directory`, below
    /// `cluster_id`. Creates the directory, but sends no request. The environment provides credentials, region and endpoint
    /// (`AWS_*`, `GOOGLE_*`, `AZURE_*`).
    ///
    /// # Errors
    /// [`ColdStorageError`].
    pub fn from_url(
        url: &str,
        cluster_id: &str,
        config: ColdStorageConfig,
    ) -> Result<Self, ColdStorageError> {
        match Self::existing(url, cluster_id, config.clone()) {
            Err(ColdStorageError::NoDirectory { .. }) => {
                std::fs::create_dir_all(url.trim_start_matches("file://")).map_err(|error| {
                    ColdStorageError::Setup { url: url.to_owned(), why: error.to_string() }
                })?;
                Self::existing(url, cluster_id, config)
            }
            found => found,
        }
    }

    /// Like [`Self::from_url`], for read-only use: no directory is created.
    ///
    /// # Errors
    /// [`ColdStorageError`].
    pub fn existing(
        url: &str,
        cluster_id: &str,
        config: ColdStorageConfig,
    ) -> Result<Self, ColdStorageError> {
        let refuse = |why| ColdStorageError::Url { url: url.to_owned(), why };
        let setup = |error: object_store::Error| ColdStorageError::Setup {
            url: url.to_owned(),
            why: error.to_string(),
        };
        let (scheme, rest) = url.split_once("://").ok_or_else(|| refuse("there is no scheme"))?;
        if rest.contains(['@', '?', '#']) {
            return Err(refuse("credentials and options do not belong in the URL"));
        }
        if scheme == "file" {
            if !rest.starts_with('/') {
                return Err(refuse("the directory is not absolute"));
            }
            match std::fs::metadata(rest) {
                Ok(found) if !found.is_dir() => return Err(refuse("it names a file")),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                    return Err(ColdStorageError::NoDirectory { url: url.to_owned() });
                }
                _ => {} // the store tells what else is wrong
            }
            // An object must be able to survive a power cut before anything relies on it.
            let store = LocalFileSystem::new_with_prefix(rest).map_err(setup)?.with_fsync(true);
            let directory = Some(rest.into());
            return Ok(Self { directory, ..Self::over(Arc::new(store), "", cluster_id, config) });
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() {
            return Err(refuse("there is no bucket"));
        }
        match scheme {
            "s3" => {
                let store = s3(AmazonS3Builder::from_env(), bucket, &config).map_err(setup)?;
                Ok(Self::over_parts(Arc::new(store), prefix, cluster_id, config))
            }
            "gs" => {
                let builder = GoogleCloudStorageBuilder::from_env().with_bucket_name(bucket);
                let builder = builder.with_client_options(client(&config)).with_retry(no_retry());
                let store = builder.build().map_err(setup)?;
                Ok(Self::over_parts(Arc::new(store), prefix, cluster_id, config))
            }
            "az" => {
                let builder = MicrosoftAzureBuilder::from_env().with_container_name(bucket);
                let builder = builder.with_client_options(client(&config)).with_retry(no_retry());
                let store = builder.build().map_err(setup)?;
                Ok(Self::over_parts(Arc::new(store), prefix, cluster_id, config))
            }
            _ => Err(refuse("the scheme is unknown")),
        }
    }
}

/// An S3 bucket; writes are conditional, so that a name is taken once.
pub(super) fn s3(
    builder: AmazonS3Builder,
    bucket: &str,
    config: &ColdStorageConfig,
) -> object_store::Result<object_store::aws::AmazonS3> {
    builder
        .with_bucket_name(bucket)
        .with_conditional_put(S3ConditionalPut::ETagMatch)
        .with_client_options(client(config))
        .with_retry(no_retry())
        .build()
}

fn client(config: &ColdStorageConfig) -> ClientOptions {
    // An endpoint without TLS is used only where the environment names one. This limit holds for every request, also for the one
    // that takes longest; all others have a deadline of ours.
    ClientOptions::new()
        .with_timeout(config.complete_timeout.max(config.request_timeout))
        .with_connect_timeout(config.request_timeout.min(std::time::Duration::from_secs(5)))
        .with_allow_http(true)
}

/// Requests are repeated in one place, by us: [`ColdStorage`] counts the tries.
fn no_retry() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}
