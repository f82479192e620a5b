//! Creates a store from a URL. Credentials come from the environment or from files, never from a tenant or the URL.

use std::{collections::BTreeMap, path::Path, str::FromStr, sync::Arc};

use geminga_runtime::{
    private,
    reread::{FileError, Reread, read_directory, read_text},
};
use object_store::{
    Certificate, ClientOptions, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, S3ConditionalPut},
    azure::MicrosoftAzureBuilder,
    gcp::GoogleCloudStorageBuilder,
    local::LocalFileSystem,
};

use super::{Client, ColdStorage, ColdStorageConfig, Source};

/// The reason why cold storage cannot be used as configured. An operator must fix it.
#[derive(Debug, thiserror::Error)]
pub enum ColdStorageError {
    /// Not one of the URLs this understands.
    #[error(
        "{url} is no cold storage: {why} (s3://bucket/prefix, gs://, az:// or file:///directory)"
    )]
    Url { url: String, why: &'static str },
    /// The region, endpoint, credentials or CA certificates are invalid.
    #[error("cold storage at {url} cannot be set up: {why}")]
    Setup { url: String, why: String },
    /// Nobody has ever used this directory.
    #[error("{url} names a directory that does not exist: check the spelling, or mount it")]
    NoDirectory { url: String },
}

impl ColdStorage {
    /// Cold storage at `s3://bucket/prefix`, `gs://bucket/prefix`, `az://container/prefix` or `file:///directory`, below
    /// `cluster_id`. Creates the directory with a folder for the cluster that only its owner and group can enter,
    /// but sends no request. The environment provides credentials, region and endpoint
    /// (`AWS_*`, `GOOGLE_*`, `AZURE_*`), and the files of `config` override it.
    ///
    /// # Errors
    /// [`ColdStorageError`].
    pub fn from_url(
        url: &str,
        cluster_id: &str,
        config: ColdStorageConfig,
    ) -> Result<Self, ColdStorageError> {
        let storage = match Self::existing(url, cluster_id, config.clone()) {
            Err(ColdStorageError::NoDirectory { .. }) => {
                std::fs::create_dir_all(url.trim_start_matches("file://")).map_err(|error| {
                    ColdStorageError::Setup { url: url.to_owned(), why: error.to_string() }
                })?;
                Self::existing(url, cluster_id, config)
            }
            found => found,
        }?;
        // The store gives its files the default mode, so the cluster's folder protects them. Brokers may run as several users of one group.
        if let Some(directory) = storage.directory.as_ref().filter(|_| !cluster_id.is_empty()) {
            let own = directory.join(storage.root.as_ref());
            let _or_the_first_write_fails = std::fs::create_dir_all(&own);
            private::restrict_to_group(&own);
        }
        Ok(storage)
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
            let (url, directory) = (url.trim_end_matches('/').into(), Some(rest.into()));
            return Ok(Self {
                url,
                directory,
                ..Self::over(Arc::new(store), "", cluster_id, config)
            });
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() {
            return Err(refuse("there is no bucket"));
        }
        let connect: Connect = match scheme {
            "s3" => connect_s3,
            "gs" => connect_gcs,
            "az" => connect_azure,
            _ => return Err(refuse("the scheme is unknown")),
        };
        let files = config.credentials_dir.iter().chain(&config.ca_file).cloned().collect();
        let (bucket, settings) = (bucket.to_owned(), config.clone());
        let make = move || {
            let directory = settings.credentials_dir.as_deref();
            let files = directory.map(read_directory).transpose()?.unwrap_or_default();
            connect(&bucket, client(&settings)?, &files).map_err(|error| {
                FileError::new(directory.unwrap_or(Path::new("the environment")), error)
            })
        };
        let client = Reread::new(files, make).map_err(|error| ColdStorageError::Setup {
            url: url.to_owned(),
            why: error.to_string(),
        })?;
        let cold = Self::new(Source::Files(Arc::new(client)), prefix, cluster_id, config);
        Ok(Self { url: url.trim_end_matches('/').into(), ..cold })
    }
}

/// The files of the credentials directory, by name.
type Files = BTreeMap<String, String>;
type Connect = fn(&str, ClientOptions, &Files) -> object_store::Result<Client>;

fn connect_s3(bucket: &str, client: ClientOptions, files: &Files) -> object_store::Result<Client> {
    let builder = AmazonS3Builder::new().with_client_options(client);
    let builder = configure(builder, AmazonS3Builder::with_config, "AWS_", files);
    let is_set =
        |name: &str| name.parse().is_ok_and(|key| builder.get_config_value(&key).is_some());
    if is_set("aws_sse_kms_key_id") && !is_set("aws_server_side_encryption") {
        tracing::warn!(
            "AWS_SSE_KMS_KEY_ID has no effect alone: also set AWS_SERVER_SIDE_ENCRYPTION=aws:kms"
        );
    }
    Ok(Client::with_parts(Arc::new(s3(builder, bucket)?)))
}

fn connect_gcs(bucket: &str, client: ClientOptions, files: &Files) -> object_store::Result<Client> {
    // It also reads a variable without the prefix, as does Azure's.
    let builder = GoogleCloudStorageBuilder::from_env().with_client_options(client);
    // Objects are deleted one at a time, and a batch would need the JSON API beside the XML API.
    let builder = builder.with_disable_bulk_delete(true);
    let builder = configure(builder, GoogleCloudStorageBuilder::with_config, "GOOGLE_", files);
    let store = builder.with_bucket_name(bucket).with_retry(no_retry()).build()?;
    Ok(Client::with_parts(Arc::new(store)))
}

fn connect_azure(
    bucket: &str,
    client: ClientOptions,
    files: &Files,
) -> object_store::Result<Client> {
    let builder = MicrosoftAzureBuilder::from_env().with_client_options(client);
    let builder = configure(builder, MicrosoftAzureBuilder::with_config, "AZURE_", files);
    let store = builder.with_container_name(bucket).with_retry(no_retry()).build()?;
    Ok(Client::with_parts(Arc::new(store)))
}

/// Sets a provider's options one by one, so that they add to our client options: first the environment's, then the files'.
fn configure<B, K: FromStr>(
    mut builder: B,
    set: fn(B, K, String) -> B,
    prefix: &str,
    files: &Files,
) -> B {
    let key = |name: &str| {
        name.to_ascii_lowercase().parse::<K>().ok().filter(|_| name.starts_with(prefix))
    };
    for (name, value) in std::env::vars_os() {
        if let (Some(key), Ok(value)) = (name.to_str().and_then(key), value.into_string()) {
            builder = set(builder, key, value);
        }
    }
    for (name, text) in files {
        match key(name) {
            Some(key) => builder = set(builder, key, text.trim().to_owned()),
            None => tracing::warn!(
                file = name,
                "ignoring a file that is no option of this object store"
            ),
        }
    }
    builder
}

/// An S3 bucket; writes are conditional, so that a name is taken once.
pub(super) fn s3(builder: AmazonS3Builder, bucket: &str) -> object_store::Result<AmazonS3> {
    builder
        .with_bucket_name(bucket)
        .with_conditional_put(S3ConditionalPut::ETagMatch)
        .with_retry(no_retry())
        .build()
}

fn client(config: &ColdStorageConfig) -> Result<ClientOptions, FileError> {
    // An endpoint without TLS is used only where the environment names one. This limit holds for every request, also for the one
    // that takes longest; all others have a deadline of ours.
    let options = ClientOptions::new()
        .with_timeout(config.complete_timeout.max(config.request_timeout))
        .with_connect_timeout(config.request_timeout.min(std::time::Duration::from_secs(5)))
        .with_allow_http(true);
    let Some(file) = &config.ca_file else { return Ok(options) };
    let roots = Certificate::from_pem_bundle(read_text(file)?.as_bytes());
    let roots = roots.map_err(|error| FileError::new(file, error))?;
    if roots.is_empty() {
        return Err(FileError::new(file, "it has no certificate in PEM format"));
    }
    Ok(roots.into_iter().fold(options, ClientOptions::with_root_certificate))
}

/// Requests are repeated in one place, by us: [`ColdStorage`] counts the tries.
fn no_retry() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}
