//! Every setting of the roles, once: its key, the roles that read it, its default and its meaning.
//!
//! The same key is `[section] name` in the file, `GEMINGA_SECTION_NAME` in the environment and `--section-name` as a flag.
//! `docs/reference/configuration.md` is generated from this table. The operator crate compiles this file too, to check a role's
//! `config`, so it must use nothing else of the executable.

use std::time::Duration;

use geminga_runtime::units::{ByteSize, Period, UnitError};

/// The roles that read a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    Broker,
    Bookie,
    /// Brokers and bookies.
    Both,
    Operator,
    /// A standalone has flags of its own, and reads the broker's settings for listeners, security, traces, memory and the feature level.
    Standalone,
    /// Every role.
    All,
}

/// The unit of a setting whose text may be a bare number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    /// `5s`; a bare number is milliseconds.
    Time,
    /// `256MiB`; a bare number is bytes.
    Size,
    None,
}

/// One setting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    /// `section.name`
    pub(crate) key: &'static str,
    pub(crate) reader: Reader,
    pub(crate) default: &'static str,
    pub(crate) help: &'static str,
}

const fn setting(
    key: &'static str,
    reader: Reader,
    default: &'static str,
    help: &'static str,
) -> Setting {
    Setting { key, reader, default, help }
}

use Reader::{All, Bookie, Both, Broker, Operator, Standalone};

/// All settings, in the order in which they are shown.
pub(crate) const SETTINGS: &[Setting] = &[
    setting(
        "metadata.endpoints",
        Both,
        "http://127.0.0.1:2379",
        "Client URLs of etcd, separated by commas",
    ),
    setting(
        "metadata.prefix",
        Both,
        "/geminga/",
        "Prefix of every key in etcd, so that one etcd can serve several clusters",
    ),
    setting("metadata.user", Both, "", "User name for authentication to etcd; empty: none"),
    setting("metadata.password_file", Both, "", "File with the password of metadata.user"),
    setting(
        "metadata.ca_file",
        Both,
        "",
        "CA certificates (PEM) that verify etcd's certificate; turns on TLS to etcd",
    ),
    setting("metadata.cert_file", Both, "", "Client certificate (PEM) for mTLS to etcd"),
    setting("metadata.key_file", Both, "", "Private key (PEM) of metadata.cert_file"),
    setting(
        "metadata.lease_ttl_ms",
        Both,
        "5000",
        "TTL of this process's lease in etcd: the longest time that a failure goes undetected. Other brokers replace one that is silent for a quarter of it, or 1.2 s",
    ),
    setting(
        "cluster.feature_level_max",
        Broker,
        "",
        "Keep the cluster's feature level from rising above this number, so that an upgrade can be rolled back; empty: the level rises as soon as every node is upgraded",
    ),
    setting("broker.id", Broker, "", "Name of this broker in the cluster; empty: the host name"),
    setting(
        "broker.http_hosts",
        Broker,
        "",
        "More host names, beside that of grpc.advertise, under which browsers may reach this broker; separated by commas",
    ),
    setting(
        "broker.connections_per_address_max",
        Broker,
        "0",
        "Maximum connections from one IP address; 0: no limit. Clients behind a load balancer, a proxy or a Kubernetes Service may share one address",
    ),
    setting(
        "broker.health_listen",
        Broker,
        "127.0.0.1:8651",
        "Listen address for metrics and health checks",
    ),
    setting(
        "broker.zone",
        Broker,
        "",
        "The broker's zone; it reads first from bookies with the same bookie.zone, and serves Kafka consumers with the same client.rack. Empty: unknown",
    ),
    setting(
        "broker.auto_create_topics",
        Broker,
        "false",
        "Create a missing topic on first use, if its namespace allows that",
    ),
    setting(
        "broker.drain_grace_ms",
        Broker,
        "30000",
        "Graceful shutdown timeout: time after SIGTERM to hand topics to other brokers and finish accepted requests",
    ),
    setting(
        "broker.unload_ms",
        Broker,
        "86400000",
        "Idle time after which a segment (partition) is unloaded although memory is free; 0: never unload, even beyond the memory limit",
    ),
    setting(
        "broker.catch_up_bytes_per_second",
        Broker,
        "33554432",
        "Rate at which consumers of backlogs may always read from this broker together, per second, even if that delays publishes",
    ),
    setting(
        "broker.balance",
        Broker,
        "true",
        "Automatic load balancing: move topics from busy brokers to others. With false they move only on `geminga cluster balance`",
    ),
    setting(
        "broker.balance_interval_ms",
        Broker,
        "30000",
        "Time between two rounds of the load balancer, from 100ms to 1h; its other times are multiples of this",
    ),
    setting(
        "broker.balance_min_cores",
        Broker,
        "0.25",
        "Modelled load, in cores, below which a broker never counts as overloaded. It leaves out the cost of waking, so the real use is higher",
    ),
    setting(
        "grpc.listen",
        Broker,
        "127.0.0.1:8650",
        "Listen address for gRPC, REST, the console and other brokers",
    ),
    setting(
        "grpc.advertise",
        Broker,
        "",
        "Advertised host:port for gRPC clients and other brokers; empty: the listen address, with localhost for a wildcard",
    ),
    setting(
        "kafka.listen",
        Broker,
        "",
        "Listen address for Kafka clients, such as 0.0.0.0:9092, or off; empty: off on a broker, and port 9092 on the host of --listen on a standalone",
    ),
    setting(
        "kafka.advertise",
        Broker,
        "",
        "Advertised host:port for Kafka clients; empty: the host of grpc.advertise with the port of kafka.listen. {ip} is replaced by that host with dashes for dots, as in the DNS names of Kubernetes pods",
    ),
    setting(
        "kafka.addressing",
        Broker,
        "owners",
        "owners: Kafka clients connect to each broker at its own address; front: kafka.advertise is one address for all brokers, such as a load balancer's",
    ),
    setting(
        "kafka.namespace",
        Broker,
        "public/default",
        "Namespace of Kafka clients' topics, unless a client names another one when it authenticates",
    ),
    setting(
        "kafka.partitions",
        Broker,
        "1",
        "Default partition count of a topic that a Kafka client creates",
    ),
    setting(
        "kafka.partitions_max",
        Broker,
        "1000",
        "Maximum partitions (segments) of a topic, for every protocol; at most 4000",
    ),
    setting(
        "kafka.message_bytes",
        Broker,
        "5242880",
        "Maximum batch size of a Kafka producer, for topics without max.message.bytes; at most 10.5 MiB",
    ),
    setting(
        "kafka.producer_expires_ms",
        Broker,
        "86400000",
        "Time after its last batch at which an idempotent Kafka producer's state expires",
    ),
    setting(
        "kafka.expires_ms",
        Broker,
        "604800000",
        "Offset retention: a Kafka group's committed offsets are deleted after the group has been empty for this long",
    ),
    setting(
        "pulsar.listen",
        Broker,
        "",
        "Listen address for Pulsar clients, such as 0.0.0.0:6650, or off; empty: off on a broker, and port 6650 on the host of --listen on a standalone",
    ),
    setting(
        "pulsar.advertise",
        Broker,
        "",
        "Advertised host:port for Pulsar clients; empty: the host of grpc.advertise with the port of pulsar.listen. {ip} is replaced as in kafka.advertise",
    ),
    setting(
        "pulsar.addressing",
        Broker,
        "front",
        "front: a Pulsar client stays at the address that it dialed, and that broker relays; owners: it connects to each partition's owner at its advertised address",
    ),
    setting(
        "pulsar.message_bytes",
        Broker,
        "5242880",
        "Maximum size of a Pulsar producer's message or batch; at most 5 MiB",
    ),
    setting(
        "amqp.listen",
        Broker,
        "",
        "Listen address for AMQP 0-9-1 (RabbitMQ) clients, such as 0.0.0.0:5672, or off; empty: off on a broker, and port 5672 on the host of --listen on a standalone",
    ),
    setting(
        "amqp.management_listen",
        Broker,
        "",
        "Listen address for RabbitMQ's management API, or off; empty: port 15672 on the host of amqp.listen, if that is on and the port is free",
    ),
    setting(
        "amqp.namespace",
        Broker,
        "public/default",
        "Namespace of the AMQP virtual host /; a virtual host without a slash is a namespace of the same tenant",
    ),
    setting(
        "amqp.consumer_timeout_ms",
        Broker,
        "1800000",
        "Time in which an AMQP consumer must acknowledge a message, unless its queue's arguments or policy give one; also applies to existing queues",
    ),
    setting(
        "amqp.message_bytes",
        Broker,
        "5242880",
        "Maximum size of an AMQP message's body; at most 16 MiB",
    ),
    setting(
        "amqp.spill_dir",
        Broker,
        "",
        "Directory of the temporary file for messages that do not fit into the memory of their exclusive queue; empty: TMPDIR or /var/tmp on a broker, and the data directory on a standalone",
    ),
    setting(
        "amqp.spill_bytes",
        Broker,
        "4294967296",
        "Largest size of that file; 0 turns spilling off",
    ),
    setting(
        "rocketmq.listen",
        Broker,
        "",
        "Listen address for RocketMQ's remoting clients, as name server and broker, such as 0.0.0.0:9876, or off; empty: off on a broker, and port 9876 on the host of --listen on a standalone",
    ),
    setting(
        "rocketmq.advertise",
        Broker,
        "",
        "Advertised host:port for RocketMQ's remoting clients, best that of a load balancer; empty: the host of grpc.advertise with the port of rocketmq.listen. {ip} is replaced as in kafka.advertise",
    ),
    setting("bookie.id", Bookie, "", "Name of this bookie in the cluster; empty: the host name"),
    setting(
        "bookie.data_dir",
        Bookie,
        "./geminga-bookie",
        "Data directory of this bookie; created if it is missing",
    ),
    setting(
        "bookie.extra_data_dirs",
        Bookie,
        "",
        "One more data directory for each further disk, separated by commas. Their number and order are fixed at the first start",
    ),
    setting(
        "bookie.syncs_per_second_max",
        Bookie,
        "0",
        "Limit on journal syncs per second on each disk, at least 10; an idle journal still syncs at once. 0: no limit",
    ),
    setting(
        "bookie.listen",
        Bookie,
        "127.0.0.1:8660",
        "Listen address for brokers and other bookies",
    ),
    setting(
        "bookie.advertise",
        Bookie,
        "",
        "Advertised host:port for brokers and other bookies; empty: the listen address, with localhost for a wildcard",
    ),
    setting(
        "bookie.health_listen",
        Bookie,
        "127.0.0.1:8651",
        "Listen address for metrics and health checks",
    ),
    setting(
        "bookie.zone",
        Bookie,
        "",
        "Failure domain, such as a rack or an availability zone; replicas are spread over zones. Empty: unknown",
    ),
    setting(
        "bookie.node",
        Bookie,
        "",
        "The machine that the bookie runs on; two replicas share a node only if no other is available. Empty: a machine of its own",
    ),
    setting(
        "bookie.take_new_incarnation",
        Bookie,
        "false",
        "Allow an empty directory to replace a permanently lost disk; the replicas on the old disk count as lost",
    ),
    setting(
        "bookie.drain_grace_ms",
        Bookie,
        "30000",
        "Graceful shutdown timeout: time after SIGTERM to finish accepted requests",
    ),
    setting(
        "bookie.auto_recovery",
        Bookie,
        "true",
        "Let this bookie re-replicate under-replicated ledgers",
    ),
    setting(
        "bookie.lost_after_ms",
        Bookie,
        "600000",
        "Time after which an absent bookie is declared lost and its ledgers are re-replicated",
    ),
    setting(
        "bookie.disk_lost_after_ms",
        Bookie,
        "120000",
        "Time after which a bookie with several disks continues without one that has failed, stalled or is missing; 0: never",
    ),
    setting(
        "bookie.scan_ms",
        Bookie,
        "60000",
        "Interval between checks of under-replicated ledgers, and between the two full scans that confirm a drain",
    ),
    setting(
        "bookie.copy_bytes_per_second",
        Bookie,
        "52428800",
        "Throttle for re-replication by this bookie, per second",
    ),
    setting(
        "ledger.ensemble",
        Both,
        "3",
        "Ensemble size: the number of bookies that a ledger is striped over",
    ),
    setting(
        "ledger.write_quorum",
        Both,
        "3",
        "Write quorum (replication factor): the number of replicas of each entry",
    ),
    setting(
        "ledger.ack_quorum",
        Both,
        "2",
        "Ack quorum: the number of replicas that must sync an entry to disk before the producer gets an acknowledgement; at least 2 in a cluster",
    ),
    setting(
        "ledger.roll_bytes",
        Broker,
        "268435456",
        "Size at which a segment closes its open ledger and starts the next one. Unless this is set, a ledger that is younger than 2 minutes grows further, up to 4GiB if its bookies have the space",
    ),
    setting(
        "ledger.roll_ms",
        Broker,
        "14400000",
        "Age at which a segment closes its open ledger and starts the next one",
    ),
    setting(
        "ledger.idle_ms",
        Broker,
        "600000",
        "Idle time after which a segment without clients closes its ledgers",
    ),
    setting(
        "tier.url",
        Broker,
        "",
        "Object storage for tiered storage: s3://bucket/prefix, gs://, az:// or file:///dir; empty: none. Credentials come from the provider's environment variables",
    ),
    setting(
        "tier.credentials_dir",
        Broker,
        "",
        "Directory whose files override the provider's environment variables of the same names, such as AWS_ACCESS_KEY_ID; reloaded without a restart",
    ),
    setting(
        "tier.ca_file",
        Broker,
        "",
        "CA certificates (PEM) that verify the object store, beside the system's; reloaded without a restart",
    ),
    setting(
        "tier.uploads_max",
        Broker,
        "0",
        "Concurrent uploads to the object store, at most 50, each with up to 74MiB of memory; 0: as many as fit into a twelfth of memory.limit_bytes, from 1 to 6",
    ),
    setting(
        "diskless.linger_ms",
        Broker,
        "250",
        "Time for which a broker gathers the payloads of diskless topics before it uploads them, at most 1 s; a shorter one costs more requests to the object store",
    ),
    setting(
        "diskless.ledger_ms",
        Broker,
        "300000",
        "Age at which a ledger of a diskless topic is closed and rewritten to tiered storage, which frees its staging objects",
    ),
    setting(
        "diskless.generation_ms",
        Broker,
        "120000",
        "Interval at which a new generation of staging objects begins, and unused generations are deleted",
    ),
    setting(
        "backup.url",
        Broker,
        "",
        "Object storage for backups of the metadata store, in the form of tier.url; empty: tier.url, if that is set",
    ),
    setting(
        "backup.credentials_dir",
        Broker,
        "",
        "Directory with the credentials for backups; empty: tier.credentials_dir",
    ),
    setting("backup.ca_file", Broker, "", "CA certificates (PEM) for backups; empty: tier.ca_file"),
    setting(
        "backup.interval_ms",
        Broker,
        "300000",
        "Interval between backups of the metadata store; a change of topics, subscriptions or policies triggers one sooner. 0: no backups",
    ),
    setting(
        "telemetry.otlp_endpoint",
        Both,
        "",
        "OpenTelemetry collector that receives traces by OTLP over gRPC, such as http://host:4317; empty: none",
    ),
    setting(
        "telemetry.sample_ratio",
        Both,
        "1",
        "Fraction, 0 to 1, of the traces sampled by producers for which this process records spans",
    ),
    setting(
        "operator.id",
        Operator,
        "",
        "Name of this operator process, to which it adds a random suffix; empty: the host name",
    ),
    setting(
        "operator.namespace",
        Operator,
        "",
        "Kubernetes namespace that the operator watches; empty: all namespaces",
    ),
    setting(
        "operator.health_listen",
        Operator,
        "127.0.0.1:8651",
        "Listen address for metrics and health checks",
    ),
    setting(
        "operator.lease_namespace",
        Operator,
        "default",
        "Kubernetes namespace of the Lease for leader election",
    ),
    setting(
        "operator.lease_name",
        Operator,
        "geminga-operator",
        "Name of the Lease for leader election",
    ),
    setting(
        "operator.lease_ttl_ms",
        Operator,
        "15000",
        "Duration of that Lease in whole seconds: a standby operator takes over when the leader has not renewed it for this long",
    ),
    setting(
        "operator.resync_ms",
        Operator,
        "60000",
        "Interval at which every resource is reconciled, even without a change",
    ),
    setting(
        "tls.cert_file",
        All,
        "",
        "Certificate (PEM) of this process; turns on TLS on every port. All TLS files are reloaded without a restart",
    ),
    setting("tls.key_file", All, "", "Private key (PEM) of tls.cert_file"),
    setting(
        "tls.public_cert_file",
        Broker,
        "",
        "Second certificate (PEM), from any CA, for clients that ask for one of its DNS names (SNI); other clients get tls.cert_file",
    ),
    setting("tls.public_key_file", Broker, "", "Private key (PEM) of tls.public_cert_file"),
    setting("tls.ca_file", Both, "", "CA certificates (PEM) for mTLS between brokers and bookies"),
    setting(
        "tls.client_ca_file",
        Broker,
        "",
        "CA certificates (PEM) for mTLS authentication of clients, as the principal cert:NAME; empty: none",
    ),
    setting(
        "tls.internal",
        Both,
        "require",
        "TLS between brokers and bookies, if there is a certificate: require, or prefer, which also accepts plaintext",
    ),
    setting(
        "tls.clients",
        All,
        "require",
        "TLS for clients and metrics, if there is a certificate: require, or prefer, which also accepts plaintext",
    ),
    setting(
        "auth.mode",
        Broker,
        "open",
        "Authentication and authorization. open: allow everything; observe: allow everything, but count and log what would be denied; on: enforce grants",
    ),
    setting(
        "auth.admins",
        Broker,
        "",
        "Superusers: principals that are cluster admins regardless of stored grants, separated by commas",
    ),
    setting(
        "auth.admin_token_file",
        Broker,
        "",
        "File with the token of local:admin, created if it is missing; a broker of a cluster accepts that token from loopback only",
    ),
    setting(
        "auth.default_user",
        Broker,
        "",
        "Name of a first user, which is created as a cluster admin if the cluster has never had a principal or a grant",
    ),
    setting(
        "auth.default_password_file",
        Broker,
        "",
        "File with the password of auth.default_user; without it, the variable GEMINGA_DEFAULT_PASSWORD",
    ),
    setting(
        "auth.encryption_key_file",
        Broker,
        "",
        "File with the keys that encrypt users' RocketMQ secret keys, one per line, the same on all brokers; the first encrypts. A standalone creates its own",
    ),
    setting(
        "auth.pulsar_secret_key_files",
        Broker,
        "",
        "Files with Pulsar's tokenSecretKey, separated by commas: a JWT that one of them signed logs in as the user that its sub names",
    ),
    setting(
        "auth.pulsar_public_key_files",
        Broker,
        "",
        "The same for Pulsar's tokenPublicKey (RSA or ECDSA)",
    ),
    setting("auth.audience", Broker, "geminga", "Audience that OIDC and JWT tokens must have"),
    setting(
        "auth.issuers",
        Broker,
        "",
        "OIDC or JWT issuers, separated by commas; each: name=NAME url=URL [audience= ca_file= keys_file= subject_claim= groups_claim= client_id= token_origin= scopes= login_params=]",
    ),
    setting(
        "auth.kubernetes_url",
        Broker,
        "",
        "Kubernetes API server whose service account tokens are accepted, such as https://kubernetes.default.svc; empty: none",
    ),
    setting(
        "auth.kubernetes_ca_file",
        Broker,
        "",
        "CA certificates (PEM) that verify the Kubernetes API server",
    ),
    setting(
        "auth.kubernetes_token_file",
        Broker,
        "",
        "File with the token that the broker uses to read the API server's signing keys",
    ),
    setting(
        "audit.file",
        Broker,
        "",
        "Audit log: the file to which denials and changes are appended as JSON lines; empty: standard error, unless auth.mode is open",
    ),
    setting(
        "audit.access",
        Broker,
        "false",
        "Also write logins, opened streams and reads of messages to the audit log; repeats are left out for up to 10 minutes",
    ),
    setting(
        "shares.weights",
        Broker,
        "",
        "Fair-share weights of tenants, 1 to 16, such as acme=4,beta=2; other tenants have 1. Not enforced when auth.mode is open",
    ),
    setting(
        "shares.pipelined_bytes",
        Broker,
        "524288",
        "Bytes in flight per unit of weight while several tenants publish; above that, a tenant's streams send one batch at a time",
    ),
    setting(
        "memory.limit_bytes",
        Both,
        "",
        "Memory for which all buffers and caches are sized, at least 128MiB; empty: the container's limit, else 2GiB. A standalone's default is 256MiB",
    ),
    setting("log.level", All, "info", "Log filter: a level, or target=level pairs"),
    setting("log.format", All, "pretty", "Log format: pretty or json"),
];

/// `5s`, or a number of milliseconds.
pub(super) fn time(text: &str) -> Result<Duration, UnitError> {
    match text.trim().parse() {
        Ok(ms) => Ok(Duration::from_millis(ms)),
        Err(_) => text.parse::<Period>().map(|period| period.0),
    }
}

/// The settings of a role, each followed by its alias if it has one.
pub(super) fn spellings(role: Reader) -> impl Iterator<Item = Setting> {
    let settings = SETTINGS.iter().filter(move |setting| setting.is_for(role));
    settings.flat_map(move |setting| [Some(*setting), setting.alias(role)]).flatten()
}

/// The setting with this key, in either spelling.
pub(crate) fn find(key: &str) -> Option<Setting> {
    spellings(All).find(|setting| setting.key == key)
}

impl Setting {
    /// The same setting under its released name, if that differs.
    pub(super) fn alias(&self, role: Reader) -> Option<Self> {
        let (key, help) = match (self.key, role) {
            ("grpc.listen", Standalone) => ("listen", "The same as grpc.listen"),
            ("grpc.listen", _) => ("broker.listen", "The same as grpc.listen"),
            ("grpc.advertise", Standalone) => return None,
            ("grpc.advertise", _) => ("broker.advertise", "The same as grpc.advertise"),
            _ => return None,
        };
        Some(Self { key, help, ..*self })
    }

    /// `GEMINGA_SECTION_NAME`
    pub(crate) fn variable(&self) -> String {
        format!("GEMINGA_{}", self.key.replace('.', "_").to_uppercase())
    }

    /// `section-name`, without dashes before it.
    pub(crate) fn flag(&self) -> String {
        self.key.replace(['.', '_'], "-")
    }

    pub(crate) fn unit(&self) -> Unit {
        match self.key {
            key if key.ends_with("_ms") => Unit::Time,
            key if key.ends_with("_bytes")
                || matches!(
                    key,
                    "bookie.copy_bytes_per_second" | "broker.catch_up_bytes_per_second"
                ) =>
            {
                Unit::Size
            }
            _ => Unit::None,
        }
    }

    /// A value for people: a time of `5000` becomes `5s`. Invalid text stays as it is.
    pub(crate) fn shown(&self, text: &str) -> String {
        let readable = match self.unit() {
            Unit::Time => time(text).ok().map(|time| Period(time).to_string()),
            Unit::Size => text.parse::<ByteSize>().ok().map(|size| size.to_string()),
            Unit::None => None,
        };
        readable.unwrap_or_else(|| text.to_owned())
    }

    /// A value for programs: milliseconds or bytes.
    pub(crate) fn plain(&self, text: &str) -> String {
        let number = match self.unit() {
            Unit::Time => time(text).ok().map(|time| time.as_millis().to_string()),
            Unit::Size => text.parse::<ByteSize>().ok().map(|size| size.0.to_string()),
            Unit::None => None,
        };
        number.unwrap_or_else(|| text.to_owned())
    }

    /// Whether a role reads it.
    pub(crate) fn is_for(&self, role: Reader) -> bool {
        match self.reader {
            _ if role == Standalone
                && matches!(
                    self.key,
                    "memory.limit_bytes" | "broker.unload_ms" | "broker.catch_up_bytes_per_second"
                ) =>
            {
                true
            }
            _ if role == Standalone && self.key.starts_with("telemetry.") => true,
            reader if role == Standalone => {
                reader != Both
                    && matches!(
                        self.key.split_once('.'),
                        Some((
                            "tls"
                                | "auth"
                                | "audit"
                                | "shares"
                                | "grpc"
                                | "kafka"
                                | "pulsar"
                                | "amqp"
                                | "rocketmq"
                                | "diskless"
                                | "cluster",
                            _
                        ))
                    )
            }
            All => true,
            Both => matches!(role, Broker | Bookie | Both | All),
            reader => role == All || role == reader,
        }
    }
}
