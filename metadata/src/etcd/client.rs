//! A connection to one member of etcd, with the user's token.

use tonic::{
    Request, Status,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};

use super::{
    api::{
        AuthenticateRequest, auth_client::AuthClient, cluster_client::ClusterClient,
        kv_client::KvClient, lease_client::LeaseClient, maintenance_client::MaintenanceClient,
        watch_client::WatchClient,
    },
    config::Secret,
};

pub(super) type Line = InterceptedService<Channel, Badge>;

/// Made by [`Client::connect`]; clones share the connection.
#[derive(Clone)]
pub(super) struct Client(Line);

impl Client {
    /// Sends nothing, unless there is a user: then it asks for the user's token.
    pub(super) async fn connect(
        channel: Channel,
        user: Option<&(String, Secret)>,
    ) -> Result<Self, Status> {
        let mut badge = Badge { token: None };
        if let Some((name, password)) = user {
            let request =
                AuthenticateRequest { name: name.clone(), password: password.reveal().to_owned() };
            let mut auth = AuthClient::with_interceptor(channel.clone(), badge.clone());
            let token = auth.authenticate(request).await?.into_inner().token;
            let token = token.parse().map_err(|_| Status::internal("etcd's token is no text"))?;
            badge.token = Some(token);
        }
        Ok(Self(InterceptedService::new(channel, badge)))
    }

    /// A client without a token.
    pub(super) fn anonymous(channel: Channel) -> Self {
        Self(InterceptedService::new(channel, Badge { token: None }))
    }

    pub(super) fn cluster(&self) -> ClusterClient<Line> {
        ClusterClient::new(self.0.clone())
    }

    pub(super) fn kv(&self) -> KvClient<Line> {
        KvClient::new(self.0.clone())
    }

    pub(super) fn lease(&self) -> LeaseClient<Line> {
        LeaseClient::new(self.0.clone())
    }

    pub(super) fn maintenance(&self) -> MaintenanceClient<Line> {
        MaintenanceClient::new(self.0.clone())
    }

    pub(super) fn watch(&self) -> WatchClient<Line> {
        WatchClient::new(self.0.clone())
    }
}

/// The metadata that every request carries.
#[derive(Clone)]
pub(super) struct Badge {
    token: Option<AsciiMetadataValue>,
}

impl Interceptor for Badge {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        let metadata = request.metadata_mut();
        // With this, a member that has lost its cluster says so, instead of answering by itself or waiting.
        metadata.insert("hasleader", AsciiMetadataValue::from_static("true"));
        if let Some(token) = &self.token {
            metadata.insert("token", token.clone());
        }
        Ok(request)
    }
}
