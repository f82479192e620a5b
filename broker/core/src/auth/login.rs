//! Checks the credentials of a client that logs in once for its connection, as SASL does.

use std::net::SocketAddr;

use bytes::Bytes;
use geminga_proto::access::{Action, Principal, Scope, TokenHash};
use geminga_runtime::{boxed, tls::Peer};
use tonic::metadata::MetadataMap;

use super::{
    Authorizer, Pass,
    sasl::{self, SaslCredentials},
    unauthenticated,
};
use crate::{config::Mode, errors::Refusal};

const USER: &str = "user:";

/// The keys that let a user log in with SCRAM, using this token as the password.
pub(crate) fn scram_keys(user: &Principal, token: &str) -> Bytes {
    sasl::scram_keys(user.as_str().trim_start_matches(USER), token).into()
}

impl Authorizer {
    /// The SCRAM keys for each token of the named user.
    pub(crate) fn scram_keys_of(&self, user: &str) -> Vec<Bytes> {
        let rights = self.rights();
        let stored = Principal::parse(&format!("{USER}{user}"))
            .ok()
            .and_then(|name| rights.principals.get(&name));
        stored
            .iter()
            .flat_map(|stored| &stored.tokens)
            .map(|token| token.scram_keys.clone())
            .collect()
    }

    /// As [`Self::identify`]. Without credentials the client is identified by its certificate, or is anonymous.
    ///
    /// # Errors
    /// As for [`Self::identify`].
    #[boxed]
    pub(crate) async fn identify_by(
        &self,
        sasl_credentials: Option<SaslCredentials>,
        peer: &Peer,
        address: SocketAddr,
    ) -> Result<Pass, Refusal> {
        let refused = |why| self.authentication_failed(address, unauthenticated(why), true);
        let mut headers = MetadataMap::new();
        match sasl_credentials {
            None => {}
            Some(SaslCredentials::Token(token)) => {
                let header = format!("Bearer {token}")
                    .parse()
                    .map_err(|_| refused("a token must contain only printable characters"))?;
                headers.insert("authorization", header);
            }
            Some(SaslCredentials::Scram { user, keys }) => {
                let rights = self.rights();
                let stored = Principal::parse(&format!("{USER}{user}"))
                    .ok()
                    .and_then(|name| rights.principals.get(&name));
                let token = stored
                    .and_then(|stored| stored.tokens.iter().find(|token| token.scram_keys == keys));
                let caller =
                    token.and_then(|token| rights.user(TokenHash::parse(&token.hash).ok()?));
                drop(rights);
                let caller = caller.ok_or_else(|| refused("the token was revoked"))?;
                self.stands(&caller)
                    .map_err(|why| self.authentication_failed(address, why, true))?;
                return Ok(Pass::new(caller, address));
            }
        }
        self.identify(&headers, peer, address).await
    }

    /// Checks that a connection's credentials are still valid.
    ///
    /// # Errors
    /// UNAUTHENTICATED.
    pub(crate) fn still_valid(&self, pass: &Pass) -> Result<(), Refusal> {
        if self.mode() == Mode::On { self.stands(&pass.caller) } else { Ok(()) }
    }

    /// A check for listings, which omit items that the caller may not see. Nothing is counted or audited.
    pub(crate) fn may(&self, pass: &Pass, action: Action, scope: &Scope) -> bool {
        self.mode() != Mode::On || self.decide(&pass.caller, action, scope).is_ok()
    }
}
