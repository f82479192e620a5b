//! The gRPC service `Console`.

use geminga_proto::admin::v1::{
    DiscardDeadLettersRequest, DiscardDeadLettersResponse, ListActionsRequest, ListActionsResponse,
    ListDeadLettersRequest, ListDeadLettersResponse, ListLagRequest, ListLagResponse,
    ListTopicActivityRequest, ListTopicActivityResponse, PreviewSeekRequest, PreviewSeekResponse,
    ReplayDeadLettersRequest, ReplayDeadLettersResponse, SearchMessagesRequest,
    SearchMessagesResponse, console_server::Console,
};
use tonic::{Request, Response, Status};

use super::AdminService;
use crate::{console, listener::Connection};

impl AdminService {
    fn connection<R>(&self, request: &Request<R>) -> Connection {
        Connection::of(request, &self.0.config.limits)
    }
}

#[tonic::async_trait]
impl Console for AdminService {
    async fn list_actions(
        &self,
        request: Request<ListActionsRequest>,
    ) -> Result<Response<ListActionsResponse>, Status> {
        let by = self.connection(&request);
        self.call(request, async |s, r| console::actions(&s, by.pass(), &r.scope)).await
    }

    async fn list_topic_activity(
        &self,
        request: Request<ListTopicActivityRequest>,
    ) -> Result<Response<ListTopicActivityResponse>, Status> {
        let by = self.connection(&request);
        self.call(request, async |s, r| console::topics(&s, &by, &self.1, r).await).await
    }

    async fn list_lag(
        &self,
        request: Request<ListLagRequest>,
    ) -> Result<Response<ListLagResponse>, Status> {
        let by = self.connection(&request);
        self.call(request, async |s, r| console::lag(&s, &by, &self.1, r).await).await
    }

    async fn search_messages(
        &self,
        request: Request<SearchMessagesRequest>,
    ) -> Result<Response<SearchMessagesResponse>, Status> {
        let by = self.connection(&request);
        self.call(request, async |s, r| console::search(&s, &by, r).await).await
    }

    async fn preview_seek(
        &self,
        request: Request<PreviewSeekRequest>,
    ) -> Result<Response<PreviewSeekResponse>, Status> {
        self.call(request, async |s, r| console::preview(&s, r).await).await
    }

    async fn list_dead_letters(
        &self,
        request: Request<ListDeadLettersRequest>,
    ) -> Result<Response<ListDeadLettersResponse>, Status> {
        let by = self.connection(&request);
        self.call(request, async |s, r| console::dead_letters(&s, &by, r).await).await
    }

    async fn discard_dead_letters(
        &self,
        request: Request<DiscardDeadLettersRequest>,
    ) -> Result<Response<DiscardDeadLettersResponse>, Status> {
        let by = self.connection(&request);
        self.call(request, async |s, r| console::discard(&s, &by, r).await).await
    }

    async fn replay_dead_letters(
        &self,
        request: Request<ReplayDeadLettersRequest>,
    ) -> Result<Response<ReplayDeadLettersResponse>, Status> {
        let by = self.connection(&request);
        self.call(request, async |s, r| console::replay(&s, &by, r).await).await
    }
}
