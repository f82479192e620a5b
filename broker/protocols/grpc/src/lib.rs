//! The gRPC API of a broker: thin adapters from the generated services to the features in [`GrpcServices`].
//!
//! ```text
//! socket ─► connection.rs ─► calls.rs ───┬─► services.rs  one line per RPC        ─┬─► a feature
//!           HTTP/1.1, HTTP/2 Credentials └─► codec.rs     batches, without a copy ─┘
//! ```
//! The port also carries other brokers' calls, the services of the exchanges and the mirrors, plain HTTP and other systems' services.
//! The code that starts a broker passes those routes in, so this crate knows no other protocol.

mod admitted;
mod calls;
mod charged;
mod codec;
mod connection;
mod growth;
mod http_port;
mod server;
mod services;
mod timer;

pub use self::{
    calls::{Foreign, PlainHttp},
    http_port::HttpPort,
    server::{Health, routes, serve},
    services::GrpcServices,
};
