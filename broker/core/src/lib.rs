//! The broker: it owns segments, takes messages in and gives them out, and keeps the catalog. gRPC on one port.
//!
//! Promises: a receipt is given only for what the managed ledger calls stored; a subscription never gets stuck, because the
//! dispatcher's core is level-triggered; memory, queues, connections and streams are bounded, and past a bound the answer is a
//! typed refusal or back-pressure.
//!
//! The way of a message:
//! ```text
//! listener ──► publish/stream ──► managed ledger ──► receipt
//!   budgets      check, order       (sequence chain, ledgers)
//!
//! managed ledger ──► dispatcher/core ──► subscription/task ──► outbox ──► consumer
//!   end, read           credit, holes      settle ──► cursor log
//! ```
//! Everything reaches a segment through [`ownership::Ownership::segment`], and every request passes [`auth::Gate::admit`].
//!
//! The modules lie in floors; each uses those below it only, and a test (`floors.rs`) checks that:
//! ```text
//! broker                                        puts the parts together
//! segments                                      what a segment's owner does for those who ask it
//! admin   discovery   tier                      services and keepers beside the messages
//! kafka                                         the listener for Kafka clients
//! console                                       figures, search and replay for the console
//! messages                                      single messages, over the calls below
//! subscription ─► publish ─► lifecycle ─► relay the ways of messages, of topics, and to another broker
//! context   door   spans   rights               what every service needs
//! ownership                                     which segments are here, and each of them with its registries
//! presence                                      which brokers are there, and which have crashed
//! dispatchers   listener   limits   peers       registry of dispatchers, connections, rates, other brokers
//! catalog                                       what exists, from the store and as a mirror
//! errors   auth   config   metrics ...          how a refusal looks, who may
//! ```
//!
//! A message's way through this crate knows no ledgers, bookies or journals: those are for `admin` to show.

pub mod admin;
pub mod auth;
pub mod backups;
pub mod catalog;
pub mod config;
pub mod console;
pub mod context;
pub mod discovery;
pub mod dispatchers;
pub mod door;
pub mod errors;
pub mod feature_level;
#[cfg(test)]
mod floors;
pub mod followers;
pub mod lifecycle;
pub mod limits;
pub mod listener;
pub mod messages;
pub mod metrics;
pub mod mirror;
pub mod ownership;
pub mod peers;
pub mod presence;
pub mod publish;
pub mod relay;
pub mod restore;
pub mod rights;
pub mod segments;
pub mod spans;
pub mod storage_errors;
pub mod subscription;
pub mod tier;
