//! Statistics, search and dead letters for the console. Each method is the RPC of its name in the service `Console`.

use geminga_proto::admin::v1::{
    DiscardDeadLettersRequest, DiscardDeadLettersResponse, ListActionsRequest, ListActionsResponse,
    ListDeadLettersRequest, ListDeadLettersResponse, ListLagRequest, ListLagResponse,
    ListMemoryUsageRequest, ListMemoryUsageResponse, ListTopicActivityRequest,
    ListTopicActivityResponse, PreviewSeekRequest, PreviewSeekResponse, ReplayDeadLettersRequest,
    ReplayDeadLettersResponse, SearchMessagesRequest, SearchMessagesResponse,
};

use crate::{
    console,
    session::{Call, Session, call::admin_calls},
};

impl Session {
    admin_calls! {
        with caller:
        list_topic_activity(ListTopicActivityRequest) -> ListTopicActivityResponse = console::topics;
        list_lag(ListLagRequest) -> ListLagResponse = console::lag;
        list_memory_usage(ListMemoryUsageRequest) -> ListMemoryUsageResponse = console::memory_usage;
        search_messages(SearchMessagesRequest) -> SearchMessagesResponse = console::search;
        list_dead_letters(ListDeadLettersRequest) -> ListDeadLettersResponse = console::dead_letters;
        discard_dead_letters(DiscardDeadLettersRequest) -> DiscardDeadLettersResponse = console::discard;
        replay_dead_letters(ReplayDeadLettersRequest) -> ReplayDeadLettersResponse = console::replay;
    }

    pub fn list_actions(&self, request: ListActionsRequest) -> Call<'_, ListActionsResponse> {
        self.call_with(request, |s, by, r| async move { console::actions(&s, by.pass(), &r.scope) })
    }

    pub fn preview_seek(&self, request: PreviewSeekRequest) -> Call<'_, PreviewSeekResponse> {
        self.call(request, |s, r| async move { console::preview(&s, r).await })
    }
}
