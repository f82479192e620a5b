//! Mirrors copy topics from Kafka, at the same offsets.
