//! Statistics, search and dead letters for the console. Each method is the RPC of its name in the service `Console`.

use geminga_proto::admin::v1::{
    DescribeMessageRequest, DescribeMessageResponse, DiscardDeadLettersRequest,
    DiscardDeadLettersResponse, FindMessagesRequest, FindMessagesResponse, ListActionsRequest,
    ListActionsResponse, ListDeadLettersRequest, ListDeadLettersResponse, ListDiskUsageRequest,
    ListDiskUsageResponse, ListLagRequest, ListLagResponse, ListMemoryUsageRequest,
    ListMemoryUsageResponse, ListTopicActivityRequest, ListTopicActivityResponse,
    PreviewSeekRequest, PreviewSeekResponse, ReplayDeadLettersRequest, ReplayDeadLettersResponse,
    SearchMessagesRequest, SearchMessagesResponse,
};

use crate::{
    console,
    session::{Call, Session, call::admin_calls},
    tier,
};

impl Session {
    admin_calls! {
        with caller:
        list_topic_activity(ListTopicActivityRequest) -> ListTopicActivityResponse = console::topics;
        list_lag(ListLagRequest) -> ListLagResponse = console::lag;
        list_disk_usage(ListDiskUsageRequest) -> ListDiskUsageResponse = tier::usage::list;
        list_memory_usage(ListMemoryUsageRequest) -> ListMemoryUsageResponse = console::memory_usage;
        search_messages(SearchMessagesRequest) -> SearchMessagesResponse = console::search;
        describe_message(DescribeMessageRequest) -> DescribeMessageResponse = console::describe_message;
        list_dead_letters(ListDeadLettersRequest) -> ListDeadLettersResponse = console::dead_letters;
        discard_dead_letters(DiscardDeadLettersRequest) -> DiscardDeadLettersResponse = console::discard;
        replay_dead_letters(ReplayDeadLettersRequest) -> ReplayDeadLettersResponse = console::replay;
    }

    pub fn list_actions(&self, request: ListActionsRequest) -> Call<'_, ListActionsResponse> {
        self.call_with(request, |s, by, r| async move { console::actions(&s, by.pass(), &r.scope) })
    }

    pub fn find_messages(&self, request: FindMessagesRequest) -> Call<'_, FindMessagesResponse> {
        let call = console::FindCall::new(&self.shared, &self.connection.pass().caller, request);
        self.call_with(call, |s, by, call| async move { console::find(&s, &by, call).await })
    }

    pub fn preview_seek(&self, request: PreviewSeekRequest) -> Call<'_, PreviewSeekResponse> {
        self.call(request, |s, r| async move { console::preview(&s, r).await })
    }
}
