//! A built-in certificate authority, for clusters that have none.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, SignatureAlgorithm, date_time_ymd,
};

use crate::{clock::Timestamp, reread::FileError, secret::Secret};

/// Every TLS 1.3 client must support this curve.
const KEY_ALGORITHM: &SignatureAlgorithm = &PKCS_ECDSA_P256_SHA256;
const CA_VALID: Duration = Duration::from_secs(20 * 365 * 24 * 3600);
/// Certificates begin so much earlier, for clocks that are behind.
const EARLY: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
#[error("no certificate can be made: {0}")]
pub struct AuthorityError(#[from] rcgen::Error);

/// A certificate and its key, as PEM.
#[derive(Clone, Debug)]
pub struct Issued {
    pub certificate: String,
    pub key: Secret,
}

impl Issued {
    /// Writes `NAME.crt` and `NAME.key`, and returns their paths.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn save(&self, directory: &Path, name: &str) -> Result<(PathBuf, PathBuf), FileError> {
        let [certificate, key] =
            ["crt", "key"].map(|ending| directory.join(format!("{name}.{ending}")));
        self.key.save(&key)?;
        fs::write(&certificate, &self.certificate)
            .map_err(|error| FileError::new(&certificate, error))?;
        Ok((certificate, key))
    }
}

/// A certificate authority. It is derived entirely from its key.
pub struct Authority(KeyPair);

impl Authority {
    /// # Errors
    /// [`AuthorityError`].
    pub fn generate() -> Result<Self, AuthorityError> {
        Ok(Self(KeyPair::generate_for(KEY_ALGORITHM)?))
    }

    /// One that was generated earlier.
    ///
    /// # Errors
    /// [`AuthorityError`].
    pub fn of_key(key: &Secret) -> Result<Self, AuthorityError> {
        Ok(Self(KeyPair::from_pem(key.reveal())?))
    }

    /// Its own certificate.
    ///
    /// # Errors
    /// [`AuthorityError`].
    pub fn root(&self, now: Timestamp) -> Result<Issued, AuthorityError> {
        let certificate = self.params(now).self_signed(&self.0)?.pem();
        Ok(Issued { certificate, key: Secret::new(self.0.serialize_pem()) })
    }

    /// A certificate for both ends of a connection. A name is a URI, an IP address or a host's.
    ///
    /// # Errors
    /// [`AuthorityError`].
    pub fn issue(
        &self,
        names: &[String],
        now: Timestamp,
        valid: Duration,
    ) -> Result<Issued, AuthorityError> {
        self.sign(
            names,
            (now, EARLY),
            valid,
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        )
    }

    /// Like [`Self::issue`], but the holder cannot act as a server.
    ///
    /// # Errors
    /// [`AuthorityError`].
    pub fn issue_client(
        &self,
        names: &[String],
        now: Timestamp,
        valid: Duration,
    ) -> Result<Issued, AuthorityError> {
        // It begins now, so that it counts after earlier ones were made void.
        self.sign(names, (now, Duration::ZERO), valid, vec![ExtendedKeyUsagePurpose::ClientAuth])
    }

    /// Whether this bundle has its certificate.
    #[must_use]
    pub fn is_in(&self, pem: &str) -> bool {
        let is_own = |root: &rustls::pki_types::TrustAnchor<'_>| {
            root.subject.ends_with(self.name().as_bytes())
        };
        super::certificate::roots_in(Path::new(""), pem)
            .is_ok_and(|bundle| bundle.roots.iter().any(is_own))
    }

    fn sign(
        &self,
        names: &[String],
        begin: (Timestamp, Duration),
        valid: Duration,
        usages: Vec<ExtendedKeyUsagePurpose>,
    ) -> Result<Issued, AuthorityError> {
        let mut params =
            params(names.first().map_or("", String::as_str), begin, valid.min(CA_VALID));
        for name in names {
            params.subject_alt_names.push(match name.parse() {
                Ok(address) => SanType::IpAddress(address),
                Err(_) if name.contains("://") => SanType::URI(name.as_str().try_into()?),
                Err(_) => SanType::DnsName(name.as_str().try_into()?),
            });
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        let key = KeyPair::generate_for(KEY_ALGORITHM)?;
        let certificate =
            params.signed_by(&key, &Issuer::new(self.params(begin.0), &self.0))?.pem();
        Ok(Issued { certificate, key: Secret::new(key.serialize_pem()) })
    }

    /// Two of them in one bundle must differ in it.
    fn name(&self) -> String {
        let mark = self.0.public_key_raw().last_chunk().copied().map_or(0, u64::from_be_bytes);
        format!("Geminga CA {mark:016x}")
    }

    fn params(&self, now: Timestamp) -> CertificateParams {
        let mut params = params(&self.name(), (now, EARLY), CA_VALID);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        params
    }
}

fn params(name: &str, (now, early): (Timestamp, Duration), valid: Duration) -> CertificateParams {
    const COMMON_NAME_MAX: usize = 64;
    let (mut params, now) =
        (CertificateParams::default(), date_time_ymd(1970, 1, 1) + Duration::from_millis(now.0));
    params
        .distinguished_name
        .push(DnType::CommonName, name.chars().take(COMMON_NAME_MAX).collect::<String>());
    (params.not_before, params.not_after) = (now - early, now + valid);
    params
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_on_the_curve_that_every_client_supports() {
        let authority = Authority::generate().expect("generated");
        assert_eq!(authority.0.algorithm(), &PKCS_ECDSA_P256_SHA256);
    }
}
