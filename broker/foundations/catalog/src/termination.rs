//! Terminated segments, which take no further message (DD7). An annotation of their topic lists them. Pure.

use std::{collections::BTreeSet, sync::Arc};

use geminga_base::errors::Refusal;
use geminga_proto::storage::v1::KafkaTopic;

use crate::Topic;

/// Its text is [`ALL`], or the segments' numbers with commas between them.
const ANNOTATION: &str = "terminated";
const ALL: &str = "all";

/// The terminated ones of a topic with this many segments.
pub(crate) fn terminated_in(attributes: &KafkaTopic, segments: u32) -> BTreeSet<u32> {
    match annotation(attributes) {
        ALL => (0..segments).collect(),
        listed => numbers(listed).collect(),
    }
}

fn annotation(attributes: &KafkaTopic) -> &str {
    attributes.annotations.get(ANNOTATION).map_or("", String::as_str)
}

fn numbers(listed: &str) -> impl Iterator<Item = u32> {
    listed.split(',').filter_map(|number| number.parse().ok())
}

impl Topic {
    fn terminated(&self) -> BTreeSet<u32> {
        terminated_in(&self.kafka, self.segments.len() as u32)
    }

    #[must_use]
    pub fn is_terminated(&self, segment: u32) -> bool {
        match annotation(&self.kafka) {
            ALL => (segment as usize) < self.segments.len(),
            listed => numbers(listed).any(|number| number == segment),
        }
    }

    /// Marks one segment, or all.
    pub fn terminate(&mut self, segment: Option<u32>) {
        let mut marked = self.terminated();
        marked.extend(segment);
        let text = if segment.is_none() || marked.len() == self.segments.len() {
            ALL.to_owned()
        } else {
            marked.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
        };
        Arc::make_mut(&mut self.kafka).annotations.insert(ANNOTATION.to_owned(), text);
    }

    /// Refuses a message for this segment, or for any segment, before it is confirmed and kept elsewhere.
    ///
    /// # Errors
    /// [`Refusal::terminated`].
    pub fn check_takes_messages(&self, segment: Option<u32>) -> Result<(), Refusal> {
        let marked = self.terminated();
        let is_refused =
            segment.map_or(marked.len() == self.segments.len(), |one| marked.contains(&one));
        if is_refused { Err(Refusal::terminated()) } else { Ok(()) }
    }

    /// A new segment would take over keys of a terminated one.
    pub(crate) fn check_may_gain_segments(&self) -> Result<(), Refusal> {
        if self.terminated().is_empty() {
            return Ok(());
        }
        let message = format!("topic {} has a terminated segment, so it gains no more", self.name);
        Err(Refusal::request(message))
    }
}
