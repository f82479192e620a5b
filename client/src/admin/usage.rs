//! Connected clients and disk usage.

use geminga_proto::admin::v1 as pb;

use super::Admin;
use crate::error::Error;

impl Admin {
    /// One page of the connected clients of all protocols and brokers.
    pub async fn clients(
        &self,
        request: pb::ListClientsRequest,
    ) -> Result<pb::ListClientsResponse, Error> {
        call!(self.console, list_clients, request)
    }

    /// Closes a client's connection. False if the caller sees no client with this id.
    pub async fn disconnect_client(&self, id: &str) -> Result<bool, Error> {
        let request = pb::DisconnectClientRequest { id: id.to_owned() };
        Ok(call!(self.console, disconnect_client, request)?.disconnected)
    }

    /// One page of the topics by their stored bytes, with the reasons why these are kept.
    pub async fn disk_usage(
        &self,
        request: pb::ListDiskUsageRequest,
    ) -> Result<pb::ListDiskUsageResponse, Error> {
        call!(self.console, list_disk_usage, request)
    }
}
