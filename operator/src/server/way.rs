//! A server's address, the CA that verifies it, and the account that the operator uses there.

use std::time::Duration;

use geminga_runtime::secret::Secret;
use k8s_openapi::api::{authentication::v1::TokenRequest, core::v1::ServiceAccount};
use kube::{Api, Client, api::PostParams};
use serde_json::json;
use tokio::time::Instant;

use super::ServerError;

/// The shortest life that Kubernetes gives a token.
const TOKEN_LIFE: Duration = Duration::from_secs(600);

/// Only those who have the same way share connections.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Way {
    /// `http://host:port` or `https://host:port` each, separated by commas.
    pub addresses: String,
    /// CA certificates as PEM; none: those of the system.
    pub ca: Option<String>,
    /// The name in the server's certificate; none: that in its address.
    pub server_name: Option<String>,
    /// None: no token is shown.
    pub account: Option<Account>,
}

impl Way {
    /// Without credentials.
    #[must_use]
    pub fn to(addresses: &str) -> Self {
        Self { addresses: addresses.to_owned(), ..Self::default() }
    }
}

/// A service account.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Account {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The audiences of its tokens, separated by commas.
    pub audience: String,
}

#[derive(Debug)]
pub(super) struct Token {
    pub(super) text: Secret,
    /// Early enough that the token's remaining lifetime outlasts any reconciliation.
    pub(super) renew_at: Instant,
}

impl Account {
    pub(super) async fn token(&self, kubernetes: Option<&Client>) -> Result<Token, ServerError> {
        let none = |why: &str| {
            ServerError::Unreachable(format!(
                "no token of the service account {}: {why}",
                self.name
            ))
        };
        let kubernetes = kubernetes.ok_or_else(|| none("there is no connection to Kubernetes"))?;
        let accounts: Api<ServiceAccount> = Api::namespaced(kubernetes.clone(), &self.namespace);
        let audiences: Vec<&str> = self.audience.split(',').collect();
        let wish =
            json!({"spec": {"audiences": audiences, "expirationSeconds": TOKEN_LIFE.as_secs()}});
        let wish: TokenRequest = serde_json::from_value(wish).expect("these are its fields");
        let renew_at = Instant::now() + TOKEN_LIFE / 2;
        match accounts.create_token_request(&self.name, &PostParams::default(), &wish).await {
            Ok(answer) => Ok(Token {
                text: Secret::new(
                    answer.status.ok_or_else(|| none("the response contains no token"))?.token,
                ),
                renew_at,
            }),
            Err(kube::Error::Api(status))
                if status.is_forbidden() && self.name != crate::crd::CLUSTER_ACCOUNT =>
            {
                Err(none("it is not in connectionAccounts of the operator's chart"))
            }
            Err(kube::Error::Api(status)) => Err(none(&status.message)),
            Err(error) => Err(none(&error.to_string())),
        }
    }
}
