//! Passwords and secret keys on their way to the server.

use std::fmt;

use super::not_of;
use crate::{
    admin::v1::{CredentialKind, NewCredential},
    names::NameError,
};

impl NewCredential {
    #[must_use]
    pub fn new(kind: CredentialKind, secret: &str) -> Self {
        Self { kind: kind.into(), secret: secret.to_owned(), ..Self::default() }
    }

    /// From a RabbitMQ user's `hashing_algorithm` and `password_hash`.
    ///
    /// # Errors
    /// [`NameError`] for the algorithm of a plugin.
    pub fn rabbitmq(algorithm: &str, hash: &str) -> Result<Self, NameError> {
        let kind = match algorithm.trim_start_matches("rabbit_password_hashing_") {
            "sha256" | "SHA256" => CredentialKind::RabbitmqSha256,
            "sha512" | "SHA512" => CredentialKind::RabbitmqSha512,
            "md5" | "MD5" => CredentialKind::RabbitmqMd5,
            _ => return Err(not_of("rabbit_password_hashing_sha256, _sha512 or _md5", algorithm)),
        };
        Ok(Self::new(kind, hash))
    }
}

/// The audit log prints requests.
impl fmt::Debug for NewCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewCredential").field("kind", &self.kind()).finish_non_exhaustive()
    }
}

impl fmt::Debug for crate::admin::v1::MirrorCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MirrorCredentials").finish_non_exhaustive()
    }
}
