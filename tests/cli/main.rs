//! The binary as its user meets it: real processes, real files, real sockets, kill -9.

mod access;
mod bench;
mod check;
mod container;
mod contexts;
mod counts;
mod doctor;
mod filters;
mod footprint;
mod half;
mod harness;
mod history;
mod kafka;
mod loads;
mod misuse;
mod policies;
mod processing;
mod queues;
mod readme;
mod requests;
mod schemas;
mod size;
mod survival;
mod topics;
mod transactions;
mod work;
