//! Maintenance of etcd's members: replacing one that lost its data, and defragmenting them in turn.

use std::time::Duration;

use geminga_runtime::boxed;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::{
    addresses::Resolver,
    api::{
        AlarmRequest, AlarmType, DefragmentRequest, Member, MemberAddRequest, MemberListRequest,
        MemberRemoveRequest, StatusRequest, StatusResponse, alarm_request::AlarmAction,
    },
    client::Client,
    config::{EtcdConfig, EtcdConfigError},
};

/// The timeout of one member's defragmentation.
const DEFRAGMENT_TIMEOUT: Duration = Duration::from_secs(600);
/// The time that a member gets to catch up after its defragmentation.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The members of one etcd cluster, with one endpoint for each.
#[derive(Debug)]
pub struct EtcdMembers(EtcdConfig);

/// A member did not answer, or refused a call.
#[derive(Debug, thiserror::Error)]
#[error("{endpoint}: {reason}")]
pub struct MemberError {
    endpoint: String,
    reason: String,
}

/// The size of a member's database before and after [`EtcdMembers::defragment`].
#[derive(Debug)]
pub struct Defragmented {
    pub endpoint: String,
    pub before_bytes: i64,
    pub after_bytes: i64,
}

impl EtcdMembers {
    /// Checks the configuration, and connects to nothing.
    ///
    /// # Errors
    /// [`EtcdConfigError`].
    pub fn new(config: EtcdConfig) -> Result<Self, EtcdConfigError> {
        config.check()?;
        Ok(Self(config))
    }

    /// Whether a quorum of the members works.
    #[boxed]
    pub async fn has_quorum(&self) -> bool {
        self.first_list().await.is_ok()
    }

    /// Removes the member with this peer URL, if there is one, and adds a member with a new id in its place. The old member's
    /// votes were lost with its data, so its id must never be used again. The call can be repeated until the new member starts.
    ///
    /// # Errors
    /// [`MemberError`], also while the other members have no quorum.
    #[boxed]
    pub async fn replace(&self, peer_url: &str) -> Result<(), MemberError> {
        let (index, members) = self.first_list().await?;
        let deadline = self.0.request_deadline;
        let peer_urls = vec![peer_url.to_owned()];
        if let Some(old) = members.iter().find(|member| member.peer_urls == peer_urls) {
            let request = MemberRemoveRequest { id: old.id };
            let remove =
                |client: Client| async move { client.cluster().member_remove(request).await };
            self.call(index, deadline, remove).await?;
        }
        let request = MemberAddRequest { peer_urls };
        let add = |client: Client| async move { client.cluster().member_add(request).await };
        self.call(index, deadline, add).await?;
        // The new member asks any of the others for its id. A linearizable read makes each apply the change first.
        for index in 0..self.0.endpoints.len() {
            let _down_or_replaced = self.list(index).await;
        }
        Ok(())
    }

    /// Defragments the members whose database is near its quota, or half unused by at least `unused_bytes_min`. A member
    /// serves nothing meanwhile, so they go one at a time, the leader last, and each only while all are healthy. Then disarms the
    /// NOSPACE alarm, which etcd never does by itself.
    ///
    /// # Errors
    /// [`MemberError`] for the first member that is not healthy, or that is too full for the alarm to end.
    #[boxed]
    pub async fn defragment(
        &self,
        unused_bytes_min: i64,
    ) -> Result<Vec<Defragmented>, MemberError> {
        let mut statuses = self.healthy().await?;
        let mut order: Vec<usize> = (0..statuses.len()).collect();
        order.sort_by_key(|index| is_leader(&statuses[*index]));
        let mut done = Vec::new();
        for index in order {
            let (before_bytes, used) = (statuses[index].db_size, statuses[index].db_size_in_use);
            // A full etcd commits nothing, so it still counts compacted pages as used.
            if before_bytes - used >= used.max(unused_bytes_min) || is_near_quota(&statuses[index])
            {
                let defragment = |client: Client| async move {
                    client.maintenance().defragment(DefragmentRequest {}).await
                };
                self.call(index, DEFRAGMENT_TIMEOUT, defragment).await?;
                statuses = self.healthy_again().await?;
            }
            let endpoint = self.0.endpoints[index].clone();
            done.push(Defragmented {
                endpoint,
                before_bytes,
                after_bytes: statuses[index].db_size,
            });
        }
        self.disarm(&statuses).await?;
        Ok(done)
    }

    /// Ends the NOSPACE alarms if every member has space. Other alarms stay.
    async fn disarm(&self, statuses: &[StatusResponse]) -> Result<(), MemberError> {
        let send = |request: AlarmRequest| {
            let alarm =
                move |client: Client| async move { client.maintenance().alarm(request).await };
            self.call(0, self.0.request_deadline, alarm)
        };
        let alarm = i32::from(AlarmType::Nospace);
        for raised in send(AlarmRequest { alarm, ..AlarmRequest::default() }).await?.alarms {
            if let Some(full) = statuses.iter().position(is_near_quota) {
                let reason = "its database is still full, so etcd refuses writes: raise its quota";
                let endpoint = self.0.endpoints[full].clone();
                return Err(MemberError { endpoint, reason: reason.to_owned() });
            }
            let action = AlarmAction::Deactivate.into();
            send(AlarmRequest { action, member_id: raised.member_id, alarm }).await?;
        }
        Ok(())
    }

    /// The status of each member, if all of them serve linearizable reads.
    async fn healthy(&self) -> Result<Vec<StatusResponse>, MemberError> {
        let mut statuses = Vec::new();
        for index in 0..self.0.endpoints.len() {
            self.list(index).await?;
            let status =
                |client: Client| async move { client.maintenance().status(StatusRequest {}).await };
            statuses.push(self.call(index, self.0.request_deadline, status).await?);
        }
        Ok(statuses)
    }

    async fn healthy_again(&self) -> Result<Vec<StatusResponse>, MemberError> {
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        loop {
            match self.healthy().await {
                Err(_) if Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
                answer => return answer,
            }
        }
    }

    /// The member list of the first endpoint that has a quorum, with that endpoint's index.
    async fn first_list(&self) -> Result<(usize, Vec<Member>), MemberError> {
        let mut reasons = Vec::new();
        for index in 0..self.0.endpoints.len() {
            match self.list(index).await {
                Ok(members) => return Ok((index, members)),
                Err(error) => reasons.push(error.reason),
            }
        }
        let reason = format!("no member has a quorum: {}", reasons.join("; "));
        Err(MemberError { endpoint: self.0.endpoints.join(","), reason })
    }

    async fn list(&self, index: usize) -> Result<Vec<Member>, MemberError> {
        let request = MemberListRequest { linearizable: true };
        let list = |client: Client| async move { client.cluster().member_list(request).await };
        Ok(self.call(index, self.0.request_deadline, list).await?.members)
    }

    /// One call on a connection of its own.
    async fn call<T, F>(
        &self,
        index: usize,
        deadline: Duration,
        send: impl FnOnce(Client) -> F,
    ) -> Result<T, MemberError>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let failed =
            |reason: String| MemberError { endpoint: self.0.endpoints[index].clone(), reason };
        let channel = self.0.channel(index, &Resolver::default());
        let channel = channel.map_err(|error| failed(error.to_string()))?;
        let attempt = async { send(Client::connect(channel, self.0.user.as_ref()).await?).await };
        match timeout(deadline, Box::pin(attempt)).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => Err(failed(status.message().to_owned())),
            Err(_) => Err(failed(format!("no answer within {} s", deadline.as_secs()))),
        }
    }
}

/// Whether the database takes more than 90 % of its quota. etcd before 3.6 reports no quota.
fn is_near_quota(status: &StatusResponse) -> bool {
    status.db_size_quota > 0 && status.db_size > status.db_size_quota / 10 * 9
}

fn is_leader(status: &StatusResponse) -> bool {
    status.header.as_ref().is_some_and(|header| header.member_id == status.leader)
}
