//! The gRPC API of a broker: thin adapters from the generated services to the core's `Session`.
//!
//! ```text
//! Socket ─► server.rs ─► typed_errors.rs ─► auth_layer.rs ─► services.rs ─► Session
//!           HTTP/1.1, HTTP/2                Credentials      one line per RPC
//! ```
//! The port also carries other brokers' calls and plain HTTP. The code that starts a broker passes those routes in, so this crate
//! knows no other protocol.

mod auth_layer;
mod server;
mod services;
mod typed_errors;

pub use self::{
    auth_layer::PlainHttp,
    server::{Health, routes, serve},
};
