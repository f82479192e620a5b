//! Decides whether a batch fits within a subscription's length limit. Pure.

use geminga_proto::ids::Offset;

/// The most messages and bytes that may wait for a subscription's consumers. Further batches are refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LengthLimit {
    /// Names the subscription in refusals.
    pub label: String,
    pub messages: Option<u64>,
    pub bytes: Option<u64>,
}

/// A number of messages, and their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Length {
    pub messages: u64,
    pub bytes: u64,
}

/// The messages below an offset that wait for a consumer. All later ones count as waiting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LengthBelow {
    pub length: Length,
    pub below: Offset,
    /// The bytes are counted below this offset. Those of later messages are estimated.
    pub bytes_below: Offset,
}

impl LengthLimit {
    /// The free capacity, if a batch is refused. `divisible` is its length if its sender can divide it. Other senders could never
    /// store a batch that is larger than the limit, so theirs are accepted while there is any capacity.
    #[must_use]
    pub fn refuses(&self, waiting: Length, divisible: Option<Length>) -> Option<Self> {
        let messages = self.messages.map(|most| most.saturating_sub(waiting.messages));
        let bytes = self.bytes.map(|most| most.saturating_sub(waiting.bytes));
        let needed = divisible.unwrap_or(Length { messages: 1, bytes: 1 });
        let lacks = messages.is_some_and(|free| free < needed.messages)
            || bytes.is_some_and(|free| free < needed.bytes);
        lacks.then(|| Self { label: self.label.clone(), messages, bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_divisible_batch_must_fit_and_another_needs_any_capacity() {
        let limit = LengthLimit { label: "s".into(), messages: Some(5), bytes: Some(100) };
        let free = |waiting: (u64, u64), batch: Option<(u64, u64)>| {
            let length = |(messages, bytes)| Length { messages, bytes };
            let free = limit.refuses(length(waiting), batch.map(length));
            free.map(|free| (free.messages, free.bytes))
        };
        assert_eq!(free((3, 30), Some((2, 70))), None);
        assert_eq!(free((3, 30), Some((3, 30))), Some((Some(2), Some(70))));
        assert_eq!(free((3, 30), Some((1, 71))), Some((Some(2), Some(70))));
        assert_eq!(free((4, 99), None), None);
        assert_eq!(free((54, 99), None), Some((Some(0), Some(1))));
    }
}
