//! The full permission model, with every role and scope.
//!
//! Its enums grow from release to release, so give each `match` a `_` arm. The roles and scopes of [`crate::access`] are fixed.

pub use geminga_proto::access::*;
