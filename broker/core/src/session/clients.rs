//! The list of connected clients: the facts that only a protocol knows, and the admin's calls.

use geminga_proto::admin::v1::{
    DisconnectClientRequest, DisconnectClientResponse, ListClientsRequest, ListClientsResponse,
};

use super::{Accepted, Call, Session, call::admin_calls};
use crate::{
    console::connected::{self, DisconnectClient},
    listener::Activity,
};

impl Accepted {
    /// Records the client's protocol, the name and version of its library, and its own name. The first text that is not empty stays.
    pub fn introduce(&self, protocol: &'static str, library: [&str; 2], name: &str) {
        self.connection.client().introduce(protocol, library, name);
    }
}

impl Session {
    /// As [`Accepted::introduce`].
    pub fn introduce(&self, protocol: &'static str, library: [&str; 2], name: &str) {
        self.connection.client().introduce(protocol, library, name);
    }

    /// Counts an authorized request that the protocol routes or relays by itself. The core counts all others.
    pub fn note_activity(&self, activity: Activity<'_>, messages: u64, bytes: u64) {
        self.connection.client().call(activity, (messages, bytes));
    }

    admin_calls! {
        with caller:
        list_clients(ListClientsRequest) -> ListClientsResponse = connected::list;
    }

    pub fn disconnect_client(
        &self,
        request: DisconnectClientRequest,
    ) -> Call<'_, DisconnectClientResponse> {
        let found = self.call_with(request, |shared, caller, request| async move {
            DisconnectClient::of(&shared, &caller, request.id).await
        });
        Box::pin(async move {
            let Some(client) = found.await? else { return Ok(DisconnectClientResponse::default()) };
            let closed =
                self.call(client, |shared, client| async move { client.run(&shared).await });
            Ok(DisconnectClientResponse { disconnected: closed.await? })
        })
    }
}
