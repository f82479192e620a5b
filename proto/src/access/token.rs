//! Static tokens. They are 256 random bits, so a fast hash is enough, and the hash is not secret.

use std::fmt;

use sha2::{Digest, Sha256};

use super::not_of;
use crate::{admin::v1::CreateTokenResponse, names::NameError};

/// The prefix that secret scanners look for.
pub const TOKEN_PREFIX: &str = "gmt_";

/// The token that these random bytes make.
#[must_use]
pub fn token_of(random: [u8; 32]) -> String {
    format!("{TOKEN_PREFIX}{}", hex(&random))
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

/// SHA-256 of a token's text, as `sha256sum` writes it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenHash(String);

impl TokenHash {
    #[must_use]
    pub fn of(token: &str) -> Self {
        Self(hex(&Sha256::digest(token)))
    }

    /// # Errors
    /// [`NameError`], without the text: it may be the token itself.
    pub fn parse(text: &str) -> Result<Self, NameError> {
        if text.len() != 64 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(not_of("SHA-256 in 64 hexadecimal digits", "the token's hash"));
        }
        Ok(Self(text.to_ascii_lowercase()))
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for CreateTokenResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CreateTokenResponse").field("stored", &self.stored).finish_non_exhaustive()
    }
}
