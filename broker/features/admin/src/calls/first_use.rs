//! Creates a topic because a client uses it.

use geminga_auth::RequiresPermissions;
use geminga_base::errors::Refusal;
use geminga_catalog::{NewTopic, Topic};
use geminga_core::{BoxedCall, Session, lifecycle};
use geminga_proto::{
    access::{Action, Role, Scope},
    admin::v1::CreateTopicRequest,
    names::TopicName,
};

use crate::Admin;

#[derive(Debug)]
struct OnFirstUse(CreateTopicRequest);

impl RequiresPermissions for OnFirstUse {
    fn is_change(&self) -> bool {
        true
    }

    fn also_allowed_by(&self) -> Option<Role> {
        Some(Role::AutoCreate)
    }

    fn needs(&self) -> Result<Vec<(Action, Scope)>, Refusal> {
        self.0.needs()
    }
}

impl Admin {
    /// As [`Self::create_topic_as`], which the role `autocreate` allows too.
    pub fn create_topic_on_first_use<'a>(
        &'a self,
        session: &'a Session,
        name: &TopicName,
        new: NewTopic,
    ) -> BoxedCall<'a, Topic> {
        let request = CreateTopicRequest {
            name: name.to_string(),
            segments: new.segments,
            partitioner: new.partitioner.into(),
        };
        session.call(OnFirstUse(request), |r| async move {
            lifecycle::create_topic(&self.core, &TopicName::parse(&r.0.name)?, new).await
        })
    }
}
