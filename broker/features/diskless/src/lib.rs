//! Diskless topics.
