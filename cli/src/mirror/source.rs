//! The flags that describe a mirror's source. A secret is never a flag's value, because the process list would show it.

use std::path::{Path, PathBuf};

use geminga_client::namespace_name;
use geminga_proto::admin::v1::{
    GemingaSource, KafkaSource, Mirror, MirrorCredentials, MirrorSpec, mirror_spec::Source,
};
use geminga_runtime::{reread::text_of, secret::Secret};

use crate::{
    Failure, args,
    user::{read_secret, secret_text},
};

const PEM_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub(super) struct SourceArgs {
    /// The other Geminga cluster's own address, as http://HOST:PORT or https://HOST:PORT. Several are separated by commas.
    #[arg(long = "source", value_name = "URL", value_delimiter = ',')]
    source_urls: Vec<String>,
    /// File with a token that has the role mirror in that cluster, or - for standard input.
    #[arg(long, value_name = "FILE")]
    source_token_file: Option<PathBuf>,
    /// A Geminga source keeps uncopied messages until they are this old; a bare number means seconds. Default: 24h.
    #[arg(long, value_name = "TIME", value_parser = args::seconds)]
    hold: Option<u64>,
    /// The pause between two copies of a Geminga source's acks and settings. Default: 5000.
    #[arg(long, value_name = "MS")]
    round_ms: Option<u32>,
    /// Kafka's brokers, separated by commas. Geminga's brokers connect to them.
    #[arg(long, alias = "bootstrap-servers", value_name = "HOST:PORT", value_delimiter = ',')]
    bootstrap_server: Vec<String>,
    /// From Geminga: the namespaces to copy, separated by commas. From Kafka: the one that gets the topics, by default public/default.
    #[arg(long, alias = "namespaces", value_name = "TENANT/NS", value_delimiter = ',')]
    namespace: Vec<String>,
    /// Kafka's topics: names, or prefixes such as 'orders*', separated by commas. Default: all that do not begin with _.
    #[arg(long, value_name = "TOPICS", value_delimiter = ',', value_parser = pattern)]
    topics: Vec<String>,
    /// Names or prefixes to leave out; empty for none.
    #[arg(long, value_name = "TOPICS", value_delimiter = ',')]
    exclude_topics: Vec<String>,
    /// Bytes a second that all brokers together may copy, such as 50MiB. Default: 0, for no limit.
    #[arg(long, value_name = "SIZE", value_parser = args::bytes)]
    bandwidth: Option<usize>,
    /// Do not copy ACLs.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    skip_acls: Option<bool>,
    /// Connect to Kafka with TLS.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    source_tls: Option<bool>,
    /// CA certificates (PEM) of the source and its schema registry. Default, and with an empty file: the system's CAs.
    #[arg(long, value_name = "FILE")]
    source_ca_file: Option<PathBuf>,
    /// Client certificate (PEM) for mTLS at the source.
    #[arg(long, value_name = "FILE", requires = "source_key_file")]
    source_cert_file: Option<PathBuf>,
    /// Private key of that certificate.
    #[arg(long, value_name = "FILE", requires = "source_cert_file")]
    source_key_file: Option<PathBuf>,
    /// PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512; empty for none.
    #[arg(long, value_name = "NAME")]
    sasl_mechanism: Option<String>,
    /// The SASL user at Kafka.
    #[arg(long, value_name = "NAME", requires = "password_file")]
    username: Option<String>,
    /// File with its password, or - for standard input.
    #[arg(long, value_name = "FILE", requires = "username")]
    password_file: Option<PathBuf>,
    /// A schema registry with Confluent's API, whose schemas are copied with their ids; empty for none.
    #[arg(long, value_name = "URL")]
    schema_registry: Option<String>,
    /// The user at the schema registry.
    #[arg(long, value_name = "NAME", requires = "schema_registry_password_file")]
    schema_registry_username: Option<String>,
    /// File with its password, or - for standard input.
    #[arg(long, value_name = "FILE", requires = "schema_registry_username")]
    schema_registry_password_file: Option<PathBuf>,
}

/// A script's unset variable must not select all topics.
pub(super) fn pattern(text: &str) -> Result<String, &'static str> {
    if text.is_empty() {
        return Err("expected a topic's name, a prefix such as 'orders*', or '*' for all");
    }
    Ok(text.to_owned())
}

pub(super) fn kafka_of(spec: &MirrorSpec) -> KafkaSource {
    match &spec.source {
        Some(Source::Kafka(kafka)) => kafka.clone(),
        Some(Source::Geminga(_)) | None => KafkaSource::default(),
    }
}

/// None if the source is Kafka.
pub(super) fn cluster_of(mirror: &Mirror) -> Option<&GemingaSource> {
    match mirror.spec.as_ref()?.source.as_ref()? {
        Source::Geminga(cluster) => Some(cluster),
        Source::Kafka(_) => None,
    }
}

impl SourceArgs {
    /// The spec `old`, changed by the flags that were given.
    pub(super) fn spec(&self, old: &MirrorSpec) -> Result<MirrorSpec, Failure> {
        let source = match old.source.clone() {
            Some(Source::Geminga(kept)) => self.cluster(kept),
            Some(Source::Kafka(kept)) => self.kafka(kept),
            None if self.source_urls.is_empty() => {
                self.kafka(KafkaSource { namespace: "public/default".into(), ..Default::default() })
            }
            None => self.cluster(GemingaSource::default()),
        }?;
        let bytes_per_second = self.bandwidth.map_or(old.bytes_per_second, |bytes| bytes as u64);
        Ok(MirrorSpec { source: Some(source), bytes_per_second })
    }

    fn cluster(&self, kept: GemingaSource) -> Result<Source, Failure> {
        refuse_given(
            "it is only for a Kafka source",
            &[
                ("--bootstrap-server", !self.bootstrap_server.is_empty()),
                ("--topics", !self.topics.is_empty()),
                ("--exclude-topics", !self.exclude_topics.is_empty()),
                ("--skip-acls", self.skip_acls.is_some()),
                ("--source-tls", self.source_tls.is_some()),
                ("--sasl-mechanism", self.sasl_mechanism.is_some()),
                ("--username", self.username.is_some()),
                ("--schema-registry", self.schema_registry.is_some()),
                ("--schema-registry-username", self.schema_registry_username.is_some()),
            ],
        )?;
        let mut namespaces = list(&self.namespace, kept.namespaces);
        if namespaces.is_empty() {
            return Err(wrong("--namespace", "name the namespaces to copy"));
        }
        for name in &mut namespaces {
            *name = namespace_name(name)?.to_string();
        }
        Ok(Source::Geminga(GemingaSource {
            urls: list(&self.source_urls, kept.urls),
            namespaces,
            ca_pem: self.ca_pem(kept.ca_pem)?,
            hold_ms: self.hold.map(|seconds| seconds.saturating_mul(1_000)).or(kept.hold_ms),
            round_ms: self.round_ms.unwrap_or(kept.round_ms),
        }))
    }

    fn kafka(&self, kept: KafkaSource) -> Result<Source, Failure> {
        refuse_given(
            "it is only for a mirror that is created with --source",
            &[
                ("--source", !self.source_urls.is_empty()),
                ("--source-token-file", self.source_token_file.is_some()),
                ("--hold", self.hold.is_some()),
                ("--round-ms", self.round_ms.is_some()),
            ],
        )?;
        let kafka = KafkaSource {
            bootstrap_servers: list(&self.bootstrap_server, kept.bootstrap_servers),
            namespace: match &self.namespace[..] {
                [] => kept.namespace,
                [name] => namespace_name(name)?.to_string(),
                _ => return Err(wrong("--namespace", "Kafka's topics go into one namespace")),
            },
            topics: list(&self.topics, kept.topics),
            exclude_topics: list(&self.exclude_topics, kept.exclude_topics),
            tls: self.source_tls.unwrap_or(kept.tls),
            ca_pem: self.ca_pem(kept.ca_pem)?,
            sasl_mechanism: self.sasl_mechanism.clone().unwrap_or(kept.sasl_mechanism),
            schema_registry_url: self.schema_registry.clone().unwrap_or(kept.schema_registry_url),
            skip_acls: self.skip_acls.unwrap_or(kept.skip_acls),
        };
        if kafka.bootstrap_servers.is_empty() {
            return Err(wrong(
                "--bootstrap-server",
                "give the address of a Kafka broker, or that of a Geminga cluster with --source",
            ));
        }
        Ok(Source::Kafka(kafka))
    }

    fn ca_pem(&self, kept: String) -> Result<String, Failure> {
        match self.source_ca_file.as_deref() {
            None => Ok(kept),
            file => pem("--source-ca-file", file),
        }
    }

    /// None if no flag gives any.
    pub(super) fn credentials(&self) -> Result<Option<MirrorCredentials>, Failure> {
        let given = MirrorCredentials {
            token: token("--source-token-file", self.source_token_file.as_deref())?,
            username: self.username.clone().unwrap_or_default(),
            password: password("--password-file", self.password_file.as_deref())?,
            certificate_pem: pem("--source-cert-file", self.source_cert_file.as_deref())?,
            key_pem: pem("--source-key-file", self.source_key_file.as_deref())?,
            schema_registry_username: self.schema_registry_username.clone().unwrap_or_default(),
            schema_registry_password: password(
                "--schema-registry-password-file",
                self.schema_registry_password_file.as_deref(),
            )?,
        };
        Ok((given != MirrorCredentials::default()).then_some(given))
    }
}

fn list(given: &[String], kept: Vec<String>) -> Vec<String> {
    match given {
        [] => kept,
        _ => given.iter().filter(|item| !item.is_empty()).cloned().collect(),
    }
}

fn refuse_given(why: &str, flags: &[(&str, bool)]) -> Result<(), Failure> {
    flags.iter().find(|(_, is_given)| *is_given).map_or(Ok(()), |(flag, _)| Err(wrong(flag, why)))
}

/// It does not repeat the flag's value, which may be the secret by mistake.
fn wrong(flag: &str, why: &str) -> Failure {
    Failure::usage(format!("{flag}: {why}"), "mirror create")
}

fn password(flag: &str, file: Option<&Path>) -> Result<String, Failure> {
    let Some(file) = file else { return Ok(String::new()) };
    read_secret(file).map(|secret| secret.reveal().to_owned()).map_err(|why| wrong(flag, &why))
}

fn token(flag: &str, file: Option<&Path>) -> Result<String, Failure> {
    let Some(file) = file else { return Ok(String::new()) };
    let text = secret_text(file).map_err(|why| wrong(flag, &why))?;
    Secret::token(&text).map(|token| token.reveal().to_owned()).map_err(|why| wrong(flag, why))
}

fn pem(flag: &str, file: Option<&Path>) -> Result<String, Failure> {
    let Some(file) = file else { return Ok(String::new()) };
    let bytes =
        args::read_file(file, PEM_BYTES_MAX).map_err(|error| wrong(flag, &error.to_string()))?;
    let text = text_of(&bytes);
    let is_pem = text.is_empty() || text.contains("-----BEGIN ");
    if bytes.len() > PEM_BYTES_MAX || !is_pem {
        return Err(wrong(
            flag,
            "expected PEM of at most 1 MiB; export a JKS or PKCS #12 store to PEM first",
        ));
    }
    Ok(text)
}
