//! Diagnostics of a cluster.

use geminga_proto::admin::v1 as pb;

use super::Admin;
use crate::error::Error;

impl Admin {
    /// Checks the cluster against the production checklist.
    pub async fn diagnose(&self) -> Result<pb::DiagnoseResponse, Error> {
        call!(self.console, diagnose, pb::DiagnoseRequest {})
    }

    /// The 500 subscriptions with the most unsettled messages, among those that the caller may describe. It loads no segment.
    pub async fn largest_lags(&self) -> Result<pb::ListLagResponse, Error> {
        let order = pb::LagOrder::Messages.into();
        let request = pb::ListLagRequest { order, page_size: 500, ..Default::default() };
        call!(self.console, list_lag, request)
    }
}
