//! The dead letters of one subscription, over all pages and with retries.

use geminga_proto::{
    admin::v1::{self as pb, DeadLetter},
    names::SubscriptionName,
    reason::Reason,
};

use super::Admin;
use crate::{error::Error, message::topic_name};

/// The largest page that the server gives.
const PAGE_LETTERS: usize = 200;

/// A dead letter matches if it meets every condition that is given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLetterFilter {
    /// Its id in the dead-letter topic is one of these, such as `0:7`, or lies in one such as `0:10-19`. From 1 to 1,000 of them.
    pub ids: Option<Vec<String>>,
    /// Its key is this text.
    pub key: Option<String>,
    /// It has a header of this name, unless this is empty.
    pub header: String,
    /// That header has this value.
    pub header_value: Option<String>,
    /// Its reason contains this text.
    pub reason: String,
    /// It became a dead letter at or after this time, in milliseconds since the Unix epoch.
    pub since_ms: Option<u64>,
    /// It became a dead letter before this time.
    pub until_ms: Option<u64>,
}

impl DeadLetterFilter {
    /// A server takes no ids for any id, so an empty list never reaches it.
    fn into_wire(self) -> Result<pb::DeadLetterFilter, Error> {
        let Self { ids, key, header, header_value, reason, since_ms, until_ms } = self;
        if ids.as_ref().is_some_and(Vec::is_empty) {
            let words =
                "the filter's list of ids is empty; name at least one, or give None for any id";
            return Err(Error::refused(Reason::InvalidRequest, words));
        }
        let ids = ids.unwrap_or_default();
        Ok(pb::DeadLetterFilter { ids, key, header, header_value, reason, since_ms, until_ms })
    }
}

/// The dead letters of a subscription that were neither replayed nor discarded.
#[derive(Clone, Debug)]
pub struct DeadLetters {
    admin: Admin,
    topic: String,
    subscription: String,
    filter: Option<DeadLetterFilter>,
}

impl Admin {
    /// Lists, replays or discards the dead letters of a subscription. The topic's name may be short.
    ///
    /// # Errors
    /// A name is invalid.
    pub fn dead_letters_of(&self, topic: &str, subscription: &str) -> Result<DeadLetters, Error> {
        Ok(DeadLetters {
            admin: self.clone(),
            topic: topic_name(topic)?.to_string(),
            subscription: SubscriptionName::parse(subscription)?.to_string(),
            filter: None,
        })
    }
}

/// # Errors
/// `INVALID_REQUEST` if the filter's list of ids is empty, or if the filter of a replay or a discard has no condition.
///
/// Each page is retried until the client's open timeout. A call that fails may have handled some dead letters, and may be repeated.
impl DeadLetters {
    /// Only those that match. Default: all.
    #[must_use]
    pub fn filter(mut self, filter: DeadLetterFilter) -> Self {
        self.filter = Some(filter);
        self
    }

    /// At most `max` of them: by segment, the oldest first.
    pub async fn list(&self, max: usize) -> Result<Vec<DeadLetter>, Error> {
        let (mut all, mut request) = (Vec::new(), self.listing()?);
        while all.len() < max {
            request.page_size = (max - all.len()).min(PAGE_LETTERS) as u32;
            let page = self.admin.retried(|| self.admin.dead_letters(request.clone())).await?;
            all.extend(page.letters);
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        Ok(all)
    }

    /// Redelivers them to their subscription, each once, and returns their number.
    pub async fn replay(&self) -> Result<u64, Error> {
        // A server that would ignore the filter refuses this.
        let probe = pb::ListDeadLettersRequest { page_size: 1, ..self.changing()? };
        self.admin.retried(|| self.admin.dead_letters(probe.clone())).await?;
        let pb::ListDeadLettersRequest { topic, subscription, filter, .. } = probe;
        let mut request =
            pb::ReplayDeadLettersRequest { topic, subscription, filter, ..Default::default() };
        let mut replayed = 0;
        loop {
            let page =
                self.admin.retried(|| self.admin.replay_dead_letters(request.clone())).await?;
            replayed += page.replayed;
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return Ok(replayed);
            }
        }
    }

    /// Removes them without a delivery, and returns their number.
    pub async fn discard(&self) -> Result<u64, Error> {
        let pb::ListDeadLettersRequest { topic, subscription, filter, page_token, .. } =
            self.changing()?;
        let all = filter.is_none();
        let mut request =
            pb::DiscardDeadLettersRequest { topic, subscription, filter, all, page_token };
        let mut discarded = 0;
        loop {
            let page =
                self.admin.retried(|| self.admin.discard_dead_letters(request.clone())).await?;
            discarded += page.discarded;
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                return Ok(discarded);
            }
        }
    }

    fn listing(&self) -> Result<pb::ListDeadLettersRequest, Error> {
        Ok(pb::ListDeadLettersRequest {
            topic: self.topic.clone(),
            subscription: self.subscription.clone(),
            filter: self.filter.clone().map(DeadLetterFilter::into_wire).transpose()?,
            ..Default::default()
        })
    }

    /// A filter without a condition is likely a mistake, and would change every dead letter.
    fn changing(&self) -> Result<pb::ListDeadLettersRequest, Error> {
        if self.filter == Some(DeadLetterFilter::default()) {
            let words = "the filter has no condition; give it one, or give no filter for all";
            return Err(Error::refused(Reason::InvalidRequest, words));
        }
        self.listing()
    }
}
