//! The metrics of workers' jobs.

use prometheus_client::metrics::counter::Counter;

geminga_runtime::metrics! {
    pub struct WorkerMetrics {
        pub jobs_started: Counter = "geminga_broker_jobs_started", "Jobs that workers have started";
        pub jobs_returned: Counter = "geminga_broker_jobs_returned", "Jobs that went back to their subscription without being started";
        pub jobs_timed_out: Counter = "geminga_broker_jobs_timed_out", "Jobs that failed because they exceeded their worker's processing time";
    }
}
