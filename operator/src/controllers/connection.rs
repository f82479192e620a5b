//! The controller for connections: it identifies the cluster that answers at the given addresses.

use std::convert::Infallible;

use geminga_client::Reason as ServerReason;

use super::{
    context::{Context, Error},
    cycle::{Controlled, Planned},
    marks::Marks,
};
use crate::{
    crd::{GemingaConnection, GemingaConnectionStatus, StatusReport},
    server::ServerError,
};

impl Controlled for GemingaConnection {
    // Nothing is ever done to a connection.
    type Action = Infallible;

    async fn plan(
        &self,
        marks: &Marks,
        context: &Context,
    ) -> Result<Planned<Infallible, GemingaConnectionStatus>, Error> {
        let mut status = self.before();
        // The new spec may name another cluster.
        if status.observed_generation != marks.generation {
            status.cluster_id = None;
        }
        let report = if marks.paused {
            StatusReport::paused()
        } else {
            let server = context.to_connection(self).await;
            let asked = match server {
                Ok(server) => server.cluster().await,
                Err(error) => Err(error),
            };
            match asked {
                Ok(facts) => {
                    status.cluster_id = Some(facts.id);
                    StatusReport::ready()
                }
                // The server knows the account, whose grants need not reach as far as the cluster.
                Err(ServerError::Refused { reason: ServerReason::PermissionDenied, .. })
                    if self.spec.service_account.is_some() =>
                {
                    status.cluster_id = None;
                    StatusReport::ready()
                }
                Err(error) => Error::from(error).report(),
            }
        };
        Ok(Planned { actions: Vec::new(), status, report })
    }

    async fn apply(
        &self,
        action: &Infallible,
        _so_far: &mut GemingaConnectionStatus,
        _context: &Context,
    ) -> Result<(), Error> {
        match *action {}
    }
}
