//! Encrypts an extension's secrets with the keys of `auth.encryption_key_file`.

use bytes::Bytes;
use geminga_proto::access::Principal;

use super::CoreAccess;

impl CoreAccess {
    /// None without a key. The owner is no user, so the result cannot pass for a user's secret key.
    #[must_use]
    pub fn encrypt(&self, secret: &[u8]) -> Option<Bytes> {
        self.0.shared.authorizer.encryption_keys().encrypt(&Principal::anonymous(), secret)
    }

    /// Whether it is under a key that no longer encrypts.
    #[must_use]
    pub fn has_newer_key(&self, encrypted: &[u8]) -> bool {
        self.0
            .shared
            .authorizer
            .encryption_keys()
            .reencrypt(&Principal::anonymous(), encrypted)
            .is_some()
    }

    /// None without the key that encrypted it.
    #[must_use]
    pub fn decrypt(&self, encrypted: &[u8]) -> Option<Vec<u8>> {
        self.0.shared.authorizer.encryption_keys().decrypt(&Principal::anonymous(), encrypted)
    }
}
