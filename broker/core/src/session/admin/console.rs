//! Statistics, search and dead letters for the console. Each method is the RPC of its name in the service `Console`.

use geminga_proto::admin::v1::{
    DiscardDeadLettersRequest, DiscardDeadLettersResponse, ListActionsRequest, ListActionsResponse,
    ListDeadLettersRequest, ListDeadLettersResponse, ListLagRequest, ListLagResponse,
    ListTopicActivityRequest, ListTopicActivityResponse, PreviewSeekRequest, PreviewSeekResponse,
    ReplayDeadLettersRequest, ReplayDeadLettersResponse, SearchMessagesRequest,
    SearchMessagesResponse,
};

use crate::{
    console,
    session::{Call, Session},
};

impl Session {
    pub fn list_actions(&self, request: ListActionsRequest) -> Call<'_, ListActionsResponse> {
        self.call_with(request, |s, by, r| async move { console::actions(&s, by.pass(), &r.scope) })
    }

    pub fn list_topic_activity(
        &self,
        request: ListTopicActivityRequest,
    ) -> Call<'_, ListTopicActivityResponse> {
        self.call_with(request, |s, by, r| async move {
            console::topics(&s, &by, &s.services.snapshots, r).await
        })
    }

    pub fn list_lag(&self, request: ListLagRequest) -> Call<'_, ListLagResponse> {
        self.call_with(request, |s, by, r| async move {
            console::lag(&s, &by, &s.services.snapshots, r).await
        })
    }

    pub fn search_messages(
        &self,
        request: SearchMessagesRequest,
    ) -> Call<'_, SearchMessagesResponse> {
        self.call_with(request, |s, by, r| async move { console::search(&s, &by, r).await })
    }

    pub fn preview_seek(&self, request: PreviewSeekRequest) -> Call<'_, PreviewSeekResponse> {
        self.call(request, |s, r| async move { console::preview(&s, r).await })
    }

    pub fn list_dead_letters(
        &self,
        request: ListDeadLettersRequest,
    ) -> Call<'_, ListDeadLettersResponse> {
        self.call_with(request, |s, by, r| async move { console::dead_letters(&s, &by, r).await })
    }

    pub fn discard_dead_letters(
        &self,
        request: DiscardDeadLettersRequest,
    ) -> Call<'_, DiscardDeadLettersResponse> {
        self.call_with(request, |s, by, r| async move { console::discard(&s, &by, r).await })
    }

    pub fn replay_dead_letters(
        &self,
        request: ReplayDeadLettersRequest,
    ) -> Call<'_, ReplayDeadLettersResponse> {
        self.call_with(request, |s, by, r| async move { console::replay(&s, &by, r).await })
    }
}
