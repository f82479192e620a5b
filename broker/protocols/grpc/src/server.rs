//! The routes of the gRPC services with their size limits, health and reflection, and the HTTP server for them.

use std::{convert::Infallible, sync::Arc};

use futures::{StreamExt, future::BoxFuture};
use geminga_core::{CallLimit, CoreHandle, GrpcConnections, config::REQUEST_BYTES_MAX};
use geminga_proto::{
    FILE_DESCRIPTOR_SET,
    admin::v1::{
        access_server::AccessServer, admin_server::AdminServer, console_server::ConsoleServer,
    },
    v1::{
        discovery_server::DiscoveryServer, half_messages_server::HalfMessagesServer,
        messages_server::MessagesServer, publisher_server::PublisherServer,
        schemas_server::SchemasServer, subscriber_server::SubscriberServer,
        transactions_server::TransactionsServer, workers_server::WorkersServer,
    },
};
use geminga_runtime::tasks::Tasks;
use tokio_util::sync::CancellationToken;
use tonic::{server::NamedService, service::Routes};
use tonic_health::{ServingStatus, server::HealthReporter};

use crate::{
    calls::{Calls, Foreign, GrpcPort, PlainHttp},
    connection,
    services::{GrpcServices, Services},
};

/// The names that balancers ask about: the whole server, and each service.
const HEALTH_OF: [&str; 10] = [
    "",
    PublisherServer::<Services>::NAME,
    SubscriberServer::<Services>::NAME,
    WorkersServer::<Services>::NAME,
    MessagesServer::<Services>::NAME,
    HalfMessagesServer::<Services>::NAME,
    TransactionsServer::<Services>::NAME,
    SchemasServer::<Services>::NAME,
    DiscoveryServer::<Services>::NAME,
    AdminServer::<Services>::NAME,
];

/// Sets the answers of the standard health service.
#[derive(Clone, Debug)]
pub struct Health(HealthReporter);

impl Health {
    pub async fn set_serving(&self, is_serving: bool) {
        let status = if is_serving { ServingStatus::Serving } else { ServingStatus::NotServing };
        for service in HEALTH_OF {
            self.0.set_service_status(service, status).await;
        }
    }
}

/// The public services, health and reflection, added to `routes`. Reflection describes the whole API, also the services that
/// other crates add.
#[must_use]
pub fn routes(core: &CoreHandle, features: &GrpcServices, routes: Routes) -> (Routes, Health) {
    let limits = &core.config().limits;
    let services = || Services { core: core.clone(), features: features.clone() };
    let frame_bytes_max = limits.frame_bytes_max();
    let (health, health_service) = tonic_health::server::health_reporter();
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    macro_rules! limited {
        ($server:ident) => {{
            let call = CallLimit::of(limits, $server::<Services>::NAME, "");
            $server::new(services()).max_decoding_message_size(call.bytes_max)
        }};
    }
    let routes = routes
        .add_service(limited!(PublisherServer).max_encoding_message_size(frame_bytes_max))
        .add_service(limited!(SubscriberServer).max_encoding_message_size(frame_bytes_max))
        .add_service(limited!(MessagesServer))
        .add_service(limited!(HalfMessagesServer))
        .add_service(limited!(WorkersServer))
        .add_service(limited!(DiscoveryServer))
        .add_service(limited!(TransactionsServer))
        .add_service(limited!(SchemasServer))
        .add_service(limited!(AccessServer))
        .add_service(limited!(ConsoleServer))
        .add_service(limited!(AdminServer))
        .add_service(health_service.max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(reflection().build_v1().expect("protoc wrote the descriptors"))
        // Many tools know the older version of reflection only.
        .add_service(reflection().build_v1alpha().expect("protoc wrote the descriptors"));
    (routes, Health(health))
}

/// Serves `routes` on the connections. After `closing`, each connection ends once its last response is sent.
pub fn serve(
    core: &CoreHandle,
    features: GrpcServices,
    routes: Routes,
    http: PlainHttp,
    foreign: Foreign,
    mut connections: GrpcConnections,
    closing: CancellationToken,
) -> BoxFuture<'static, Result<(), Infallible>> {
    let calls = Calls::new(core, routes, http, Some(GrpcPort { features, foreign }));
    Box::pin(async move {
        let tasks = Tasks::new("grpc");
        while let Some(socket) = connections.next().await {
            tasks
                .spawn("connection", connection::open(Arc::clone(&calls), socket, closing.clone()));
        }
        drop(connections);
        tasks.idle().await;
        Ok(())
    })
}
