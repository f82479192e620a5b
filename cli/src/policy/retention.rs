//! The flag `--retention`. For `geminga topic create` the API takes two calls, so a repeat completes what the first run left undone.

use geminga_client::{Admin, Reason, TopicName};
use geminga_proto::{
    admin::v1::{CheckPoliciesRequest, Topic},
    policies::TIME_MAX_MS,
    v1::Policies,
};
use serde_json::Value;

use super::{Unit, apply, note_limits_above_retention, parse, shown};
use crate::{Code, Failure, Format, admin::is_known};

/// The time for which a topic keeps its acknowledged messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    pub(super) ms: u64,
}

impl Retention {
    /// `7d`, `forever` or `0`. Another bare number is refused, because `7` must not mean 7 ms.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.parse::<u64>().is_ok_and(|number| number > 0) {
            return Err(format!("add a unit, such as {text}d or {text}h"));
        }
        parse(Unit::Time, text, TIME_MAX_MS).map(|ms| Self { ms })
    }

    /// Whether the retention must be set after the topic is created.
    ///
    /// # Errors
    /// The topic exists with another retention. It is not changed, because that can delete messages.
    pub(crate) async fn is_missing(self, admin: &Admin, name: &TopicName) -> Result<bool, Failure> {
        let topic = match admin.topic(name).await {
            Err(error) if error.reason() == Some(Reason::TopicNotFound) => return Ok(true),
            found => found?,
        };
        let policies = admin.policies(&name.to_string()).await?;
        let [own, effective] =
            [policies.own, policies.effective].map(|it| it.unwrap_or_default().retention_ms);
        if own.is_none() && is_unused(&topic) {
            return Ok(true);
        }
        let found = match effective {
            Some(ms) if ms == self.ms => return Ok(false),
            Some(ms) => format!("the retention {}", shown(Unit::Time, ms)),
            None => "the default retention".to_owned(),
        };
        let why = format!(
            "topic {name} exists with {found}. Nothing was changed, because a shorter retention deletes messages."
        );
        Err(Failure::new(Code::Refused, why, format!("{} --dry-run", self.command(name))))
    }

    pub(crate) async fn set(self, admin: &Admin, name: &TopicName) -> Result<(), Failure> {
        let set = Policies { retention_ms: Some(self.ms), ..Policies::default() };
        let answer = admin.set_policies(&name.to_string(), set, Vec::new()).await;
        let answer = answer.map_err(|error| {
            let mut failure = Failure::from(error);
            failure.message = format!(
                "topic {name} exists, but setting its retention failed: {}\n  To set it, run: {}",
                failure.message,
                self.command(name)
            );
            failure
        })?;
        note_limits_above_retention(&set, &answer.effective.unwrap_or_default());
        Ok(())
    }

    /// Changes the retention of a topic that may have messages, and says what that deletes.
    pub(crate) async fn update(self, admin: &Admin, name: &TopicName) -> Result<(), Failure> {
        let set = Policies { retention_ms: Some(self.ms), ..Policies::default() };
        let change = CheckPoliciesRequest {
            scope: name.to_string(),
            policies: Some(set),
            ..CheckPoliciesRequest::default()
        };
        let answer = apply(admin, change).await?;
        note_limits_above_retention(&set, &answer.effective.unwrap_or_default());
        Ok(())
    }

    /// With its unit for people, in milliseconds for programs.
    pub(crate) fn value(self, format: Format) -> Value {
        match format {
            Format::Table => shown(Unit::Time, self.ms).into(),
            Format::Json | Format::Yaml => self.ms.into(),
        }
    }

    fn command(self, name: &TopicName) -> String {
        format!("geminga policy set {name} --retention-ms {}", shown(Unit::Time, self.ms))
    }
}

/// Whether the topic is known never to have had a message.
fn is_unused(topic: &Topic) -> bool {
    let segments = topic.layout.as_ref().map_or(0, |layout| layout.segments.len());
    topic.segments.len() >= segments
        && topic.segments.iter().all(|state| is_known(state) && state.next_offset == 0)
}
