//! The outcome of a load: the stored lines, the first failed line, and the line to resume from. Pure.

use crate::{Failure, output};

/// The place of a message in the input.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Place {
    /// Its line, from 1.
    pub(super) line: u64,
    /// Its number among the messages, from 1. Blank lines are no messages.
    pub(super) message: u64,
}

impl Place {
    /// The place of the next message, which is on this line.
    pub(super) fn at(self, line: u64) -> Self {
        Self { line, message: self.message + 1 }
    }

    /// The place behind this one, whether a message follows or not.
    pub(super) fn next(self) -> Self {
        self.at(self.line + 1)
    }
}

/// The outcome so far; messages are added in the order of the input.
#[derive(Debug, Default)]
pub(super) struct Stored {
    /// First and last of each run of messages.
    runs: Vec<(Place, Place)>,
    failed: Option<(Place, Failure)>,
    /// Some message that failed, the first or a later one, may be stored all the same.
    is_uncertain: bool,
    /// The number of stored messages that an earlier load had already stored.
    before: u64,
}

impl Stored {
    pub(super) fn add(&mut self, place: Place) {
        match self.runs.last_mut() {
            Some((_, last)) if last.message + 1 == place.message => *last = place,
            _ => self.runs.push((place, place)),
        }
    }

    /// As [`Self::add`], for a message that an earlier load stored.
    pub(super) fn found(&mut self, place: Place) {
        self.add(place);
        self.before += 1;
    }

    /// A summary of the published messages, for a load without failures.
    pub(super) fn words(&self) -> String {
        let new = output::messages(self.messages() - self.before);
        match self.before {
            0 => format!("published {new}"),
            1 => format!("published {new}, 1 was stored before,"),
            before => format!("published {new}, {before} were stored before,"),
        }
    }

    /// Notes a failure. The first one of the input is reported.
    pub(super) fn fail(&mut self, place: Place, failure: Failure) {
        self.is_uncertain |= failure.is_uncertain;
        if self.failed.as_ref().is_none_or(|(first, _)| place.message < first.message) {
            self.failed = Some((place, failure));
        }
    }

    pub(super) fn messages(&self) -> u64 {
        self.runs.iter().map(|(first, last)| last.message - first.message + 1).sum()
    }

    /// All lines without a receipt. There are no more ranges than receipts were awaited when the first one failed.
    fn missing_lines(&self) -> String {
        let (mut ranges, mut next) = (Vec::new(), Place::default().next());
        for (first, last) in &self.runs {
            if first.message > next.message {
                ranges.push(match (next.line, first.line - 1) {
                    (from, to) if from == to => from.to_string(),
                    (from, to) => format!("{from}-{to}"),
                });
            }
            next = last.next();
        }
        format!("{} and all from {} on", ranges.join(", "), next.line)
    }

    /// `once`: the same input may come again.
    ///
    /// # Errors
    /// The failure, with its line, what is stored, and where to go on.
    pub(super) fn outcome(&self, once: bool) -> Result<(), Failure> {
        let Some((place, failure)) = &self.failed else { return Ok(()) };
        let (count, line) = (self.messages(), place.line);
        let before = self.runs.first().is_some_and(|(_, last)| last.message + 1 == place.message);
        let stored = match count {
            1 => "1 message is stored".to_owned(),
            _ => format!("{count} messages are stored"),
        };
        let summary = match self.runs.len() {
            0 if self.is_uncertain => "no message has a receipt".to_owned(),
            0 => "nothing is stored".to_owned(),
            _ if once => format!("{stored}; run it again with the whole input"),
            1 if before && self.is_uncertain => format!(
                "{stored}, all before it; resuming there may store some twice: tail -n +{line}"
            ),
            1 if before => {
                format!("{stored}, all before it; resume there: tail -n +{line}")
            }
            _ => {
                let twice = if self.is_uncertain { ", which may store some twice" } else { "" };
                format!("{stored}; send these lines again{twice}: {}", self.missing_lines())
            }
        };
        let mut failure = failure.clone();
        failure.message = format!("line {line}: {}\n  {summary}", failure.message);
        Err(failure)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(stored_lines: &[u64], failed: &[u64]) -> String {
        // Line 3 is no message.
        let place = |line: u64| Place { line, message: line - u64::from(line > 3) };
        let mut stored = Stored::default();
        stored_lines.iter().for_each(|line| stored.add(place(*line)));
        failed.iter().for_each(|line| stored.fail(place(*line), Failure::failed("why")));
        assert_eq!(stored.messages(), stored_lines.len() as u64);
        stored.outcome(false).map_or_else(|failure| failure.message, |()| String::new())
    }

    #[test]
    fn messages_possibly_stored_on_a_full_disk_are_not_reported_as_absent() {
        let why = "no receipt within 30s: NOT_ENOUGH_BOOKIES".to_owned();
        let mut stored = Stored::default();
        stored
            .fail(Place { line: 1, message: 1 }, geminga_client::Error::Indeterminate(why).into());
        let failure = stored.outcome(false).expect_err("it failed");
        assert!(failure.message.ends_with("no message has a receipt"), "{failure:?}");
        assert_eq!(failure.next, "geminga bookie ls");
    }

    #[test]
    fn a_line_of_unknown_outcome_behind_one_that_was_not_sent_is_warned_of() {
        let (mut stored, first) = (Stored::default(), Place { line: 1, message: 1 });
        stored.add(first);
        stored.fail(first.next(), Failure::failed("not sent"));
        stored
            .fail(first.next().next(), geminga_client::Error::Indeterminate("late".into()).into());
        let failure = stored.outcome(false).expect_err("it failed");
        assert!(failure.message.contains("may store some twice"), "{failure:?}");
    }

    #[test]
    fn a_failure_names_its_line_and_where_to_go_on() {
        assert_eq!(reported(&[1, 2, 4], &[]), "");
        assert_eq!(reported(&[], &[1]), "line 1: why\n  nothing is stored");
        assert_eq!(
            reported(&[1, 2, 4, 5], &[6]),
            "line 6: why\n  4 messages are stored, all before it; resume there: tail -n +6"
        );
        assert_eq!(
            reported(&[1, 2], &[9, 4]),
            reported(&[1, 2], &[4]),
            "the first failure is reported"
        );
    }

    #[test]
    fn with_messages_stored_after_a_failure_every_line_to_send_again_is_named() {
        assert_eq!(
            reported(&[1, 2, 5, 7, 8], &[4, 6]),
            "line 4: why\n  5 messages are stored; send these lines again: 3-4, 6 and all from 9 on"
        );
        let many: Vec<u64> = (5..20).step_by(2).collect();
        let all = ": 1-4, 6, 8, 10, 12, 14, 16, 18 and all from 20 on";
        assert!(reported(&many, &[1]).ends_with(all));
    }
}
