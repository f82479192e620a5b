//! Tests the operator against a real kube-apiserver on a real etcd: schemas, rules, server-side apply, permissions, leases; and
//! the charts with helm. Operators have only the permissions that their chart grants.
//!
//! `cargo kube` runs them; the first run builds the API server and helm (scripts/). There are no nodes and no controller
//! manager: a test plays the StatefulSet's controller where it needs pods. Server objects are those of a real
//! `geminga standalone` outside Kubernetes; the cluster behind bookie pools is scripted, so that a test chooses its answers.
//! A secure release runs as real processes, which `kubelet.rs` starts from the specs of their pods.

#![allow(
    clippy::disallowed_methods,
    reason = "real tasks on a real runtime, outside the processes under test"
)]

mod access;
mod admission;
mod amqp;
mod apiserver;
mod applications;
mod certificates;
mod charts;
mod command;
mod etcd;
mod gitops;
mod helm;
mod kubelet;
mod leaders;
mod listeners;
mod maintenance;
mod mirrors;
mod network;
mod ownership;
mod pools;
mod resources;
mod schemas;
mod scripted;
mod secure;
mod stores;
mod users;
mod values;
mod zones;

use geminga_harness as harness;
