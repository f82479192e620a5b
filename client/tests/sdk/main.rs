//! The SDK against a scripted server: over real connections, and the test decides what is answered, and when.

mod accepts;
mod access;
mod bad_deliveries;
mod calls;
mod chaos;
mod client;
mod clock;
mod consumer;
mod counts;
mod crowd;
mod growth;
mod handlers;
mod life;
mod metrics;
mod pattern;
mod processor;
mod producer;
mod reader;
mod record;
mod released;
mod split;
mod table;
mod testing;
