//! Topic administration beyond the messages of the admin API: a protocol's own attributes of a topic, and the deletion of records.

use std::{fmt::Debug, sync::Arc};

use geminga_auth::{DeleteRecords, RequiresPermissions};
use geminga_base::errors::Refusal;
use geminga_catalog::Topic;
use geminga_core::{Session, WithDetail};
use geminga_proto::{
    Feature, admin::v1::SetPoliciesRequest, storage::v1::KafkaTopic, v1::Policies,
};
use geminga_runtime::boxed;

use crate::Admin;

impl Admin {
    /// Edits a topic's attributes and its own policies in one write. `edit` may run more than once. The audit log gets `detail`.
    ///
    /// # Errors
    /// PERMISSION_DENIED unless the caller may configure the topic; TOPIC_NOT_FOUND; an error of `edit`.
    pub async fn configure_topic(
        &self,
        session: &Session,
        topic: &Topic,
        detail: &(impl Debug + Sync),
        edit: impl Fn(&mut KafkaTopic, &mut Policies) -> Result<(), Refusal> + Send + Sync,
    ) -> Result<Topic, Refusal> {
        let request = SetPoliciesRequest { scope: topic.name.to_string(), ..Default::default() };
        let edit = |topic: &mut Topic| {
            edit(Arc::make_mut(&mut topic.kafka), topic.policies.get_or_insert_default().as_mut())
        };
        self.edit_topic(session, &WithDetail(request, detail), topic, edit).await
    }

    /// Moves the start of a segment's log forward to `below`, which the caller has checked against the end.
    ///
    /// # Errors
    /// PERMISSION_DENIED; TOPIC_NOT_FOUND, SEGMENT_NOT_FOUND.
    #[boxed]
    pub async fn delete_records(
        &self,
        session: &Session,
        topic: &Topic,
        segment: u32,
        below: u64,
    ) -> Result<Topic, Refusal> {
        let request =
            DeleteRecords { topic: topic.name.to_string(), segment, below: below.cast_signed() };
        let edit = |topic: &mut Topic| {
            topic.segment(segment)?;
            if below > topic.deleted_below(segment).0 {
                Arc::make_mut(&mut topic.kafka).deleted_below.insert(segment, below);
            }
            Ok(())
        };
        self.edit_topic(session, &request, topic, edit).await
    }

    pub(super) async fn edit_topic(
        &self,
        session: &Session,
        request: &impl RequiresPermissions,
        topic: &Topic,
        edit: impl Fn(&mut Topic) -> Result<(), Refusal> + Send + Sync,
    ) -> Result<Topic, Refusal> {
        let change = async {
            self.core.require(Feature::Kafka).await?;
            self.core
                .catalog
                .change_topic_as(session.connection.pass().is_mirror, topic, edit)
                .await
        };
        let changed = session.administer(request, change).await?;
        session.until_cached(&changed).await;
        Ok(changed)
    }
}
