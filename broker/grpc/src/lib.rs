//! The gRPC services of a broker.
