//! TLS for clients, which are not nodes of the cluster.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustls::{
    ClientConfig, RootCertStore,
    pki_types::{ServerName, UnixTime},
    sign::CertifiedKey,
};
use tokio::net::TcpStream;

use super::{
    Stream,
    certificate::{end_of, identity, identity_in, roots, roots_in},
    verifier::{Expected, Verifier},
};
use crate::reread::{FileError, Reread};

/// The CAs that may have issued a server's certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Trust {
    #[default]
    System,
    File(PathBuf),
    Pem(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClientFiles {
    pub trust: Trust,
    /// A certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// Clones share what was read.
#[derive(Clone, Debug)]
pub struct ClientTls(Arc<Reread<Loaded>>);

struct Loaded {
    roots: Arc<RootCertStore>,
    own: Option<Arc<CertifiedKey>>,
    ends_at_s: u64,
}

impl ClientFiles {
    fn load(&self) -> Result<Loaded, FileError> {
        let roots = match &self.trust {
            Trust::File(path) => roots(path)?,
            Trust::Pem(pem) => roots_in(Path::new("the CA"), pem)?,
            Trust::System => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
                roots
            }
        };
        let own = self.identity.as_ref().map(|(cert, key)| identity(cert, key)).transpose()?;
        let ends_at_s = own.as_ref().map_or(0, |own| end_of(&own.cert));
        Ok(Loaded { roots: Arc::new(roots), own, ends_at_s })
    }
}

impl ClientTls {
    /// # Errors
    /// [`FileError`].
    pub fn new(files: ClientFiles) -> Result<Self, FileError> {
        let mut paths: Vec<_> =
            files.identity.clone().into_iter().flat_map(<[_; 2]>::from).collect();
        if let Trust::File(path) = &files.trust {
            paths.push(path.clone());
        }
        Ok(Self(Arc::new(Reread::new(paths, move || files.load())?)))
    }

    /// With a certificate and its key that are given as PEM.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn with_identity(trust: Trust, certificate: &str, key: &str) -> Result<Self, FileError> {
        let own =
            identity_in((Path::new("the certificate"), certificate), (Path::new("the key"), key))?;
        let (files, ends_at_s) = (ClientFiles { trust, identity: None }, end_of(&own.cert));
        let load = move || {
            files.load().map(|loaded| Loaded { own: Some(Arc::clone(&own)), ends_at_s, ..loaded })
        };
        Ok(Self(Arc::new(Reread::new(Vec::new(), load)?)))
    }

    /// When the own certificate ends, in seconds since the Unix epoch; 0 without one. Its connections end with it.
    #[must_use]
    pub fn ends_at_s(&self) -> u64 {
        self.0.get().ends_at_s
    }

    /// Whether there is an own certificate, and it has run out.
    #[must_use]
    pub fn has_expired(&self) -> bool {
        (1..UnixTime::now().as_secs()).contains(&self.0.fresh().ends_at_s)
    }

    /// For a client of HTTP.
    #[must_use]
    pub fn config(&self) -> ClientConfig {
        let loaded = self.0.get();
        Verifier { roots: Arc::clone(&loaded.roots), expected: Expected::Host(None) }
            .config(loaded.own.clone())
    }

    /// Shakes hands with a server whose certificate has this name, or the other one.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] where another try will not help.
    pub async fn connect(
        &self,
        stream: TcpStream,
        name: &str,
        other: Option<&str>,
    ) -> io::Result<Stream> {
        let parse = |name: &str| {
            let wrong =
                |_| io::Error::new(io::ErrorKind::InvalidData, format!("{name:?} is no host name"));
            ServerName::try_from(name.trim_matches(['[', ']']).to_owned()).map_err(wrong)
        };
        let (loaded, expected) =
            (self.0.fresh(), Expected::Host(other.and_then(|other| parse(other).ok())));
        Verifier { roots: Arc::clone(&loaded.roots), expected }
            .connect(loaded.own.clone(), parse(name)?, stream)
            .await
    }
}
