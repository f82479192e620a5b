//! The endpoints and connection settings of etcd.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

pub use geminga_runtime::secret::Secret;
use geminga_runtime::tls::read_pem;
use hyper_util::client::legacy::connect::HttpConnector;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity, Uri};
use tower::service_fn;

use super::addresses::Resolver;

/// The longest prefix. Every key carries it, within the margin that [`crate::TXN_BYTES_MAX`] leaves in etcd's request limit.
pub const PREFIX_BYTES_MAX: usize = 128;
/// etcd drops a connection that pings more often than every 5 s.
const PING_INTERVAL: Duration = Duration::from_secs(6);
/// A connection whose ping is not answered for so long is dead; its watches are cut. This matters only if no other member
/// answers (`link.rs`).
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// The kernel's own probes of an idle connection, which etcd does not see.
const TCP_KEEPALIVE: Duration = Duration::from_secs(10);

/// Files in PEM form. Read whenever a connection is made anew after a failure, so renewed certificates take effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdTls {
    /// The authority that signed etcd's certificate. No other is trusted.
    pub ca_file: PathBuf,
    /// The process's own certificate and its key, if etcd asks for one.
    pub client: Option<(PathBuf, PathBuf)>,
    /// The name that etcd's certificate must carry; none means the host of the endpoint.
    pub domain: Option<String>,
}

/// The connection settings of etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EtcdConfig {
    /// `http://host:port` or `https://host:port` of one or more members of one etcd cluster, at most 16.
    pub endpoints: Vec<String>,
    /// The index of the endpoint that is tried first (modulo their number). Give each process a different one, so that the etcd
    /// members share the load. The others are tried when this one fails.
    pub first: usize,
    /// The prefix of every key in etcd, `/geminga/<cluster name>/`, so that several clusters can share one etcd. Printable ASCII
    /// that ends in `/`, at most [`PREFIX_BYTES_MAX`] bytes. It never changes in a cluster's life.
    pub prefix: String,
    /// Name and password, where etcd has authentication on.
    pub user: Option<(String, Secret)>,
    /// For `https` endpoints.
    pub tls: Option<EtcdTls>,
    /// The timeout of a call, including all attempts on all endpoints; 3 s by default. Must be above zero.
    pub request_deadline: Duration,
    /// The timeout for establishing one connection; 1 s by default.
    pub connect_timeout: Duration,
}

impl EtcdConfig {
    /// These endpoints and this prefix; no user, no TLS, 3 s for a call and 1 s for a connection.
    #[must_use]
    pub fn new(
        endpoints: impl IntoIterator<Item = impl Into<String>>,
        prefix: impl Into<String>,
    ) -> Self {
        Self {
            endpoints: endpoints.into_iter().map(Into::into).collect(),
            first: 0,
            prefix: prefix.into(),
            user: None,
            tls: None,
            request_deadline: Duration::from_secs(3),
            connect_timeout: Duration::from_secs(1),
        }
    }
}

/// An invalid configuration. Retrying does not help.
#[derive(Debug, thiserror::Error)]
pub enum EtcdConfigError {
    /// No endpoint is given, or more than 16.
    #[error("etcd needs 1 to 16 endpoints, {0} are given")]
    Endpoints(usize),
    /// Not `http://host:port` or `https://host:port`.
    #[error("{0} is not an etcd endpoint: write http://host:port or https://host:port")]
    Endpoint(String),
    /// `https` without an authority to trust, or `http` with one.
    #[error("{0}: https needs a CA file, and http cannot have one")]
    Tls(String),
    /// See [`EtcdConfig::prefix`].
    #[error(
        "{0} is not a prefix of keys: write /geminga/<cluster name>/, at most {PREFIX_BYTES_MAX} bytes"
    )]
    Prefix(String),
    /// A deadline or timeout of zero, which no call could keep.
    #[error("the request deadline and the connect timeout must be longer than zero")]
    Deadline,
    /// A TLS file could not be read.
    #[error("{}: {error}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        error: std::io::Error,
    },
}

impl EtcdConfig {
    /// Checks everything that can be checked without etcd.
    ///
    /// # Errors
    /// [`EtcdConfigError`].
    pub fn check(&self) -> Result<(), EtcdConfigError> {
        if self.endpoints.is_empty() || self.endpoints.len() > 16 {
            return Err(EtcdConfigError::Endpoints(self.endpoints.len()));
        }
        for endpoint in &self.endpoints {
            let uri = endpoint.parse::<tonic::transport::Uri>().ok();
            let scheme = uri.as_ref().and_then(|uri| uri.scheme_str());
            let authority = uri.as_ref().and_then(|uri| uri.authority());
            match (scheme, authority) {
                (Some("http"), Some(_)) if self.tls.is_none() => {}
                (Some("https"), Some(_)) if self.tls.is_some() => {}
                (Some("http" | "https"), Some(_)) => {
                    return Err(EtcdConfigError::Tls(endpoint.clone()));
                }
                _ => return Err(EtcdConfigError::Endpoint(endpoint.clone())),
            }
        }
        let prefix = self.prefix.as_bytes();
        let printable = prefix.iter().all(u8::is_ascii_graphic);
        if prefix.len() > PREFIX_BYTES_MAX || !printable || prefix.last() != Some(&b'/') {
            return Err(EtcdConfigError::Prefix(self.prefix.clone()));
        }
        if self.request_deadline.is_zero() || self.connect_timeout.is_zero() {
            return Err(EtcdConfigError::Deadline);
        }
        Ok(())
    }

    /// One of the endpoints, with the settings of its connection; reads the TLS files.
    pub(super) fn endpoint(&self, index: usize) -> Result<Endpoint, EtcdConfigError> {
        let uri = &self.endpoints[index];
        let odd = |_| EtcdConfigError::Endpoint(uri.clone());
        // No HTTP/2 pings while idle: etcd counts those without an open stream as abuse and drops the connection.
        let mut endpoint = Endpoint::from_shared(uri.clone())
            .map_err(odd)?
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(false);
        if let Some(tls) = &self.tls {
            let ca = Certificate::from_pem(read(&tls.ca_file)?);
            let mut settings = ClientTlsConfig::new().ca_certificate(ca);
            if let Some((certificate, key)) = &tls.client {
                let identity = Identity::from_pem(read(certificate)?, read(key)?);
                settings = settings.identity(identity);
            }
            if let Some(domain) = &tls.domain {
                settings = settings.domain_name(domain.clone());
            }
            endpoint = endpoint.tls_config(settings).map_err(odd)?;
        }
        Ok(endpoint)
    }

    /// A channel to one endpoint, which connects when it is used.
    pub(super) fn channel(
        &self,
        index: usize,
        resolver: &Resolver,
    ) -> Result<Channel, EtcdConfigError> {
        let resolver = resolver.clone();
        let resolver = service_fn(move |name| resolver.clone().resolve(name));
        let mut connector = HttpConnector::new_with_resolver(resolver);
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_keepalive(Some(TCP_KEEPALIVE));
        connector.set_connect_timeout(Some(self.connect_timeout));
        Ok(self.endpoint(index)?.connect_with_connector_lazy(connector))
    }

    /// The endpoints' host names, without those that are addresses.
    pub(super) fn host_names(&self) -> Vec<String> {
        let host = |uri: &String| Some(uri.parse::<Uri>().ok()?.host()?.to_owned());
        let is_name = |host: &String| host.trim_matches(['[', ']']).parse::<IpAddr>().is_err();
        self.endpoints.iter().filter_map(host).filter(is_name).collect()
    }
}

fn read(path: &Path) -> Result<Vec<u8>, EtcdConfigError> {
    read_pem(path).map_err(|error| EtcdConfigError::File {
        path: error.path,
        error: std::io::Error::other(error.why),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_configuration_is_reported_at_once_and_by_name() {
        let good = EtcdConfig::new(["http://127.0.0.1:2379"], "/geminga/a/");
        assert!(good.check().is_ok());
        for prefix in ["", "/geminga/a", "/gem inga/", "/\u{e4}/", &"/".repeat(129)] {
            let config = EtcdConfig::new(["http://127.0.0.1:2379"], prefix);
            assert!(matches!(config.check(), Err(EtcdConfigError::Prefix(_))), "{prefix}");
        }
        for endpoint in ["127.0.0.1:2379", "ftp://a:1", "http://", "", "/"] {
            let config = EtcdConfig::new([endpoint], "/g/");
            assert!(matches!(config.check(), Err(EtcdConfigError::Endpoint(_))), "{endpoint}");
        }
        let none: [&str; 0] = [];
        let none = EtcdConfig::new(none, "/g/").check();
        assert!(matches!(none, Err(EtcdConfigError::Endpoints(0))));
        let bare = EtcdConfig::new(["https://a:2379"], "/g/");
        assert!(matches!(bare.check(), Err(EtcdConfigError::Tls(_))));
        let mut zero = good;
        zero.request_deadline = Duration::ZERO;
        assert!(matches!(zero.check(), Err(EtcdConfigError::Deadline)));
    }

    #[test]
    fn a_missing_tls_file_is_named() {
        let tls = EtcdTls { ca_file: "/no/such/ca.pem".into(), client: None, domain: None };
        let mut config = EtcdConfig::new(["https://a:2379"], "/g/");
        config.tls = Some(tls);
        let error = config.endpoint(0).expect_err("there is no such file").to_string();
        assert!(error.contains("/no/such/ca.pem"), "{error}");
    }

    #[test]
    fn a_password_is_never_printed() {
        let mut config = EtcdConfig::new(["http://a:2379"], "/g/");
        config.user = Some(("root".to_owned(), Secret::new("hunter2")));
        assert!(!format!("{config:?}").contains("hunter2"));
    }
}
