//! Geminga's wire and storage formats, ids and names. No I/O happens here.
//!
//! - [`v1`] is the client API, [`admin`] the administration API, and [`storage`] the format of values in the metadata store and of
//!   ledger entries.
//! - [`ids`] holds the newtypes that keep a ledger id from being taken for an offset.
//! - [`names`] parses `tenant/namespace/topic` once, into types that rule out path traversal (S3).
//! - [`access`] defines the permission model: principals, roles, scopes, actions.
//! - [`txn`] has the id of a transaction, and its outcome.
//! - [`inbox`] has the address of an inbox, and the headers of a request.
//! - [`index`] reads and selects the delays, priorities and TTLs in a batch's record index.
//! - [`repeats`] leaves out, and restores, the fields that the deliveries of a stream share.
//! - [`offset_set`] keeps millions of runs of offsets in a few bytes each.
//! - [`due_index`] has the distant delayed messages of a segment, for its log and its dispatchers.
//! - [`key_hash`] has the hashes that place keys on segments, with test vectors for every SDK.

pub mod access;
pub mod dead_letter;
pub mod due_index;
mod feature;
pub mod ids;
pub mod inbox;
pub mod index;
pub mod key_hash;
pub mod names;
pub mod offset_set;
pub mod outputs;
pub mod payload;
pub mod policies;
pub mod reason;
pub mod records;
mod released_levels;
pub mod repeats;
pub mod tail;
pub mod txn;

pub use self::feature::Feature;
#[doc(hidden)]
pub use self::released_levels::*;

#[allow(clippy::all, clippy::pedantic, missing_docs, unreachable_pub)]
pub mod v1 {
    //! Generated from `proto/geminga/v1`.
    tonic::include_proto!("geminga.v1");
}

#[allow(clippy::all, clippy::pedantic, missing_docs, unreachable_pub)]
pub mod admin {
    //! Generated from `proto/geminga/admin/v1`.
    pub mod v1 {
        tonic::include_proto!("geminga.admin.v1");
    }
}

#[allow(clippy::all, clippy::pedantic, missing_docs, unreachable_pub)]
pub mod internal {
    //! Generated from `proto/geminga/internal/v1`: the broker-to-broker API.
    pub mod v1 {
        tonic::include_proto!("geminga.internal.v1");
    }
}

#[allow(clippy::all, clippy::pedantic, missing_docs, unreachable_pub)]
pub mod storage {
    //! Generated from `proto/geminga/storage/v1`.
    pub mod v1 {
        tonic::include_proto!("geminga.storage.v1");
    }
}

// Released with these traits, which cannot be derived since `balance` brought floats.
impl Eq for admin::v1::Cluster {}

impl std::hash::Hash for admin::v1::Cluster {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        (&self.id, self.revision).hash(state);
    }
}

impl storage::v1::Pairing {
    /// Whether the namespace is still paired with another cluster.
    #[must_use]
    pub fn has_peer(&self) -> bool {
        !self.peer_cluster_id.is_empty()
    }
}

/// The newest frames, fields and stored values that this version supports (U2, docs/reference/compatibility.md). Both ends of a
/// stream announce their level when it opens, and nodes when they register. Nothing is sent or stored that the other side does not
/// support.
pub const FEATURE_LEVEL: u32 = 18;

/// The segment number under which a topic's scheduled messages are listed, searched, recalled and cancelled.
pub const SCHEDULED_SEGMENT: u32 = u32::MAX;

/// The gRPC header that identifies a cluster: in responses, and in requests between brokers.
pub const CLUSTER_HEADER: &str = "geminga-cluster";

/// From a paired cluster: a number that differs between clusters, and changes with each forced promotion. An SDK that sees another
/// value registers its schemas again (SB8).
pub const TERM_HEADER: &str = "geminga-term";

/// The header that holds a message's subject: its routing key or tag. A filter calls it `subject`.
pub const SUBJECT_HEADER: &str = "geminga-subject";

/// The largest HTTP/2 frame that servers and clients take, bytes. Each frame is a write to the socket, and at the protocol's own
/// 16 KiB a full batch needs five.
pub const HTTP2_FRAME_BYTES_MAX: u32 = 128 * 1024;

/// The encoded `FileDescriptorSet` of every package, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] =
    include_bytes!(concat!(env!("OUT_DIR"), "/geminga_descriptor.bin"));
