//! Geminga's wire and storage formats, ids and names. No I/O happens here.
//!
//! - [`v1`] is what clients speak, [`admin`] what administrators speak, [`storage`] what lies in the metadata store and
//!   in ledger entries.
//! - [`ids`] holds the newtypes that keep a ledger id from being taken for an offset.
//! - [`names`] parses `tenant/namespace/topic` once, into types that cannot hold a name that escapes (S3).
//! - [`access`] has the words of permission: principals, roles, scopes, actions.
//! - [`offset_set`] keeps millions of runs of offsets in a few bytes each.
//! - [`key_hash`] has the hashes that place keys on segments, with test vectors for every SDK.

pub mod access;
pub mod dead_letter;
pub mod ids;
pub mod key_hash;
pub mod names;
pub mod offset_set;
pub mod outputs;
pub mod payload;
pub mod policies;
pub mod reason;
pub mod records;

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
    //! Generated from `proto/geminga/internal/v1`: what brokers ask each other.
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

/// The newest frames, fields and stored values that this version knows (U2, docs/reference/compatibility.md). Both ends of a stream tell
/// theirs when it opens, members when they register; nothing is sent or stored that the other side does not know.
pub const FEATURE_LEVEL: u32 = 11;

/// The feature level since which Kafka's batches and commits are stored, and topics may have its partitioner.
pub const KAFKA_SINCE: u32 = 9;

/// The feature level since which Kafka's groups are stored with their members, and retention and compaction follow Kafka's rules.
pub const KAFKA_APPLICATIONS_SINCE: u32 = 11;

/// The largest HTTP/2 frame that servers and clients take, bytes. Each frame is a write to the socket, and at the protocol's own
/// 16 KiB a full batch needs five.
pub const HTTP2_FRAME_BYTES_MAX: u32 = 128 * 1024;

/// The encoded `FileDescriptorSet` of every package, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] =
    include_bytes!(concat!(env!("OUT_DIR"), "/geminga_descriptor.bin"));
