//! Metrics of the ledger client.

use geminga_runtime::metrics::DurationHistogram;
use prometheus_client::metrics::{counter::Counter, gauge::Gauge};

geminga_runtime::metrics! {
    /// The crate's metrics.
    pub struct ClientMetrics {
        pub append_duration: DurationHistogram = "geminga_ledger_append_duration" in Seconds, "Time from append to acknowledgement",
            DurationHistogram::new(&[0.0001, 0.0003, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0]);
        pub append_bytes: Counter = "geminga_ledger_append_bytes", "Payload bytes acknowledged";
        pub held_bytes: Gauge = "geminga_ledger_held_bytes", "Payload bytes held in memory until every bookie has answered"; // W5
        pub ensemble_changes: Counter = "geminga_ledger_ensemble_changes", "Ensemble changes by writers"; // EC3
        pub slots_given_up: Counter = "geminga_ledger_slots_given_up", "Ensemble slots given up for lack of a replacement bookie"; // EC7
        pub writers_poisoned: Counter = "geminga_ledger_writers_poisoned", "Ledger writers that ended early";
        pub recoveries: Counter = "geminga_ledger_recoveries", "Ledgers recovered";
        /// They received neither the entry nor enough explicit "no" answers.
        pub recovery_aborts: Counter = "geminga_ledger_recovery_aborts", "Ledger recovery attempts that were aborted and must be repeated"; // R3
        pub read_damage: Counter = "geminga_ledger_read_damage", "Entry copies that a reader found missing or damaged on a bookie"; // RD4
        pub speculative_reads: Counter = "geminga_ledger_speculative_reads", "Slow reads that were also sent to another bookie"; // RD5
    }
}

geminga_runtime::metrics! {
    /// Metrics of one side of the bookie data plane. Register them with the prefix `geminga_bookie_rpc_client` or `geminga_bookie_rpc_server`.
    pub struct RpcMetrics {
        /// Past their handshake.
        pub connections: Gauge = "connections", "Open connections";
        pub connects_failed: Counter = "connects_failed", "Failed connection attempts";
        /// Of another cluster or version, or beyond the limit.
        pub handshakes_refused: Counter = "handshakes_refused", "Peers refused by the handshake";
        pub busy: Counter = "busy", "Requests refused because too many bytes were queued";
        pub frames_in: Counter = "frames_in", "Frames received";
        pub frames_out: Counter = "frames_out", "Frames sent";
        pub bytes_in: Counter = "bytes_in", "Bytes received";
        pub bytes_out: Counter = "bytes_out", "Bytes sent";
        /// On the server's side only.
        pub in_flight_bytes: Gauge = "in_flight_bytes", "Bytes of requests in flight";
    }
}
