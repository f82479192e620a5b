//! Connects to real servers, and shares the connections and tokens.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use async_trait::async_trait;
use geminga_client::{Client, ClientBuilder, Error};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Server, ServerError, Servers, Way, admin::AdminServer, way::Token};
use crate::metrics::Metrics;

/// Most clusters whose connections are kept; beyond it, all are made anew.
const CLIENTS_MAX: usize = 256;

/// Real servers by the SDK; connections of one way are shared.
pub struct Clients {
    timeout: Duration,
    metrics: Metrics,
    kubernetes: Option<kube::Client>,
    known: Mutex<BTreeMap<Way, Arc<AdminServer>>>,
}

impl std::fmt::Debug for Clients {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Clients").field("timeout", &self.timeout).finish_non_exhaustive()
    }
}

impl Clients {
    /// Every call ends within `timeout`.
    #[must_use]
    pub fn new(timeout: Duration, metrics: Metrics) -> Self {
        Self { timeout, metrics, kubernetes: None, known: Mutex::default() }
    }

    /// Tokens of service accounts are asked for with the rights of this client.
    #[must_use]
    pub fn with_accounts(self, kubernetes: kube::Client) -> Self {
        Self { kubernetes: Some(kubernetes), ..self }
    }

    /// A handle with the caller's own address and credentials; it is shared with nobody.
    ///
    /// # Errors
    /// The address or the credentials are unusable.
    pub async fn connect_with(
        &self,
        builder: ClientBuilder,
    ) -> Result<Arc<dyn Server>, ServerError> {
        let server = self.open(builder, None).await?;
        Ok(server)
    }

    async fn open(
        &self,
        mut builder: ClientBuilder,
        token: Option<Token>,
    ) -> Result<Arc<AdminServer>, Error> {
        let token = token.map(|token| Arc::new(Mutex::new(token)));
        if let Some(token) = token.clone() {
            builder = builder.token_from(move || token.lock().text.reveal().to_owned());
        }
        let client = builder.open_timeout(self.timeout).build().await?;
        Ok(Arc::new(AdminServer::new(client, token, self.metrics.clone())))
    }
}

#[async_trait]
impl Servers for Clients {
    async fn connect(&self, way: &Way) -> Result<Arc<dyn Server>, ServerError> {
        let known = self.known.lock().get(way).cloned();
        let kept = known.as_ref().and_then(|server| server.token.as_ref());
        let due = kept.is_none_or(|token| token.lock().renew_at <= Instant::now());
        let token = match &way.account {
            Some(account) if due => Some(account.token(self.kubernetes.as_ref()).await?),
            _ => None,
        };
        if let Some(server) = &known {
            if let (Some(kept), Some(token)) = (kept, token) {
                *kept.lock() = token;
            }
            return Ok(server.clone());
        }
        let mut builder = Client::builder().server(&way.addresses);
        if let Some(ca) = &way.ca {
            builder = builder.ca_pem(ca);
        }
        if let Some(name) = &way.server_name {
            builder = builder.server_name(name);
        }
        let server = self.open(builder, token).await?;
        let mut known = self.known.lock();
        if known.len() >= CLIENTS_MAX {
            known.clear();
        }
        known.insert(way.clone(), Arc::clone(&server));
        Ok(server)
    }
}
