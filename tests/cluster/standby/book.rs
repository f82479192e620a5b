//! The history that the applications of one topic saw, and the rules for it. Each value is sent once.

use std::collections::{BTreeMap, BTreeSet};

use geminga_client::MessageId;

/// The part of the clusters' history in which an application runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Era {
    /// A complete round has followed, so both clusters have all that it did.
    Shared,
    /// At the source that is about to be replaced by force, and while the link is cut.
    Abandoned,
    /// From the forced promotion on.
    Promoted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// `commits` is none outside a transaction.
    Sent { commits: Option<bool> },
    /// With the message's place, if the protocol tells it.
    Receipt(Option<MessageId>),
    /// To a consumer that began to connect at this tick.
    Delivered { since: u64 },
    /// The broker has confirmed the ack.
    Acked,
}

#[derive(Clone, Copy, Debug)]
struct Note {
    tick: u64,
    era: Era,
    region: &'static str,
    event: Event,
}

/// The places of each value.
pub(super) type Places = BTreeMap<String, Vec<MessageId>>;

#[derive(Default)]
pub(super) struct Book {
    /// The number of notes.
    pub(super) now: u64,
    /// The tick from which nothing of the abandoned source can reach the other cluster.
    pub(super) cut_at: Option<u64>,
    /// The latest failure of the producer and of the consumer in each region.
    pub(super) failures: BTreeMap<String, String>,
    notes: BTreeMap<String, Vec<Note>>,
}

impl Book {
    pub(super) fn note(&mut self, value: &str, era: Era, region: &'static str, event: Event) {
        self.notes.entry(value.to_owned()).or_default().push(Note {
            tick: self.now,
            era,
            region,
            event,
        });
        self.now += 1;
    }

    /// Whether a plain and a committed message were sent, confirmed and acknowledged in this region from a tick on.
    pub(super) fn has_progress(&self, region: &str, since: u64) -> bool {
        [None, Some(true)].into_iter().all(|commits| {
            self.notes.values().any(|notes| {
                let recent =
                    notes.iter().filter(|note| note.tick >= since && note.region == region);
                let events = Vec::from_iter(recent.map(|note| note.event));
                events.contains(&Event::Sent { commits })
                    && events.iter().any(|event| matches!(event, Event::Receipt(_)))
                    && events.contains(&Event::Acked)
            })
        })
    }

    /// The latest notes and failures, for a test that is stuck.
    pub(super) fn latest(&self) -> String {
        let is_late =
            |value: &&String| self.notes[*value].iter().any(|note| note.tick + 4 >= self.now);
        let stories = self.notes.keys().filter(is_late).map(|value| self.story(value));
        format!("{}\nlatest failures: {:#?}", Vec::from_iter(stories).join("\n"), self.failures)
    }

    fn of(&self, value: &str) -> &[Note] {
        self.notes.get(value).map(Vec::as_slice).unwrap_or_default()
    }

    fn story(&self, value: &str) -> String {
        let line = |note: &Note| {
            format!("  {}: {:?} in {} ({:?})", note.tick, note.event, note.region, note.era)
        };
        format!("{value}:\n{}", Vec::from_iter(self.of(value).iter().map(line)).join("\n"))
    }

    /// The broken rules, each with its message's story. `tail` has the places that saved messages had at the abandoned source, and
    /// `outputs` is what a consumer has published in one transaction with its acks.
    pub(super) fn violations(
        &self,
        log: &Places,
        tail: &Places,
        outputs: Option<&Places>,
    ) -> Vec<String> {
        let places = |of: &Places, value: &str| of.get(value).cloned().unwrap_or_default();
        let (mut named, mut all) = (BTreeMap::new(), Vec::new());
        for value in BTreeSet::from_iter(self.notes.keys().chain(log.keys()).chain(tail.keys())) {
            let (stored, saved) = (places(log, value), places(tail, value));
            let outputs = outputs.map(|outputs| places(outputs, value).len());
            let mut broken = self.broken(self.of(value), &stored, &saved, outputs);
            for id in stored.iter().chain(&saved) {
                if named.insert((id.segment, id.offset), value).is_some() {
                    broken.push("its offset names another message too");
                }
            }
            if !broken.is_empty() {
                let (rules, story) = (broken.join("; "), self.story(value));
                all.push(format!(
                    "{rules}: {story}\n  in the log at {stored:?}, saved from {saved:?}"
                ));
            }
        }
        all
    }

    fn broken(
        &self,
        notes: &[Note],
        stored: &[MessageId],
        saved: &[MessageId],
        outputs: Option<usize>,
    ) -> Vec<&'static str> {
        let Some(&Note { event: Event::Sent { commits }, era, .. }) = notes.first() else {
            return vec!["nobody has sent it"];
        };
        let (mut receipt, mut deliveries, mut is_repeated) = (None, Vec::new(), false);
        for note in notes {
            match note.event {
                Event::Receipt(place) => receipt = Some(place),
                Event::Delivered { since } => {
                    let binds =
                        |ack: &Note| ack.tick < since && [Era::Shared, note.era].contains(&ack.era);
                    is_repeated |= notes.iter().any(|ack| ack.event == Event::Acked && binds(ack));
                    deliveries.push(note);
                }
                Event::Sent { .. } | Event::Acked => {}
            }
        }
        // Only after such a delivery can the surviving cluster have an ack.
        let is_delivered = deliveries.iter().any(|note| {
            note.era != Era::Abandoned
                || (saved.is_empty() && self.cut_at.is_none_or(|cut| note.tick < cut))
        });
        let outputs_max = 1 + usize::from(deliveries.iter().any(|note| note.era == Era::Abandoned));
        let (is_stored, is_aborted) = (!stored.is_empty(), commits == Some(false));
        let was_seen = !deliveries.is_empty() || !saved.is_empty();
        let places = receipt.flatten().zip(saved.first().or(stored.first()));
        let rules = [
            (is_aborted && (is_stored || was_seen), "it was aborted"),
            (!is_aborted && !is_stored && (receipt.is_some() || was_seen), "it is lost"),
            (stored.len() > 1 || saved.len() > 1, "it is stored twice"),
            (
                places.is_some_and(|(reported, found)| reported != *found),
                "it is not where its receipt says",
            ),
            (
                !saved.is_empty() && era != Era::Abandoned,
                "it is in the tail although a round has covered it",
            ),
            (is_stored && !is_delivered, "the consumer has skipped it"),
            (is_repeated, "it came again after its ack was confirmed"),
            (is_stored && outputs == Some(0), "it has no output"),
            (outputs > Some(outputs_max), "it has too many outputs"),
        ];
        rules.into_iter().filter(|(is_broken, _)| *is_broken).map(|(_, rule)| rule).collect()
    }
}

#[test]
fn the_book_finds_losses_skips_and_repeats_and_allows_the_repeats_of_a_forced_promotion() {
    let id = |offset| MessageId { segment: 0, offset };
    let at = |offsets: &[u64]| {
        Places::from([("m".to_owned(), offsets.iter().copied().map(id).collect())])
    };
    let consumed = |era: Era, again: Option<Era>| {
        let mut book = Book::default();
        let (sent, receipt) = (Event::Sent { commits: None }, Event::Receipt(Some(id(1))));
        for event in [sent, receipt, Event::Delivered { since: 0 }, Event::Acked] {
            book.note("m", era, "east", event);
        }
        if let Some(era) = again {
            book.note("m", era, "west", Event::Delivered { since: 4 });
        }
        book
    };
    let (shared, abandoned) = (consumed(Era::Shared, None), consumed(Era::Abandoned, None));
    let [repeated, republished] =
        [Era::Shared, Era::Abandoned].map(|era| consumed(era, Some(Era::Promoted)));
    assert!(shared.violations(&at(&[1]), &at(&[]), Some(&at(&[0]))).is_empty());
    assert!(republished.violations(&at(&[9]), &at(&[1]), Some(&at(&[0, 1]))).is_empty());
    for (found, rule) in [
        (shared.violations(&at(&[]), &at(&[]), None), "is lost"),
        (shared.violations(&at(&[1, 2]), &at(&[]), None), "twice"),
        (shared.violations(&at(&[2]), &at(&[]), None), "receipt says"),
        (shared.violations(&at(&[9]), &at(&[1]), None), "in the tail"),
        (shared.violations(&at(&[1]), &at(&[]), Some(&at(&[]))), "no output"),
        (shared.violations(&at(&[1]), &at(&[]), Some(&at(&[0, 1]))), "many outputs"),
        (abandoned.violations(&at(&[9]), &at(&[1]), None), "skipped"),
        (repeated.violations(&at(&[1]), &at(&[]), None), "came again"),
        (republished.violations(&at(&[1]), &at(&[1]), None), "another message"),
    ] {
        assert!(found.concat().contains(rule), "{rule}: {found:?}");
    }
}
