//! Segment affinity: a consumer has one home segment. That segment's server decides whether it is also a floating consumer, which
//! consumes the other segments too.

use geminga_proto::{key_hash::key_hash, names::ConsumerName, v1::Home};
use geminga_runtime::{waits::Changed, watch};

/// The last instruction that the home segment's stream received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Directive {
    Roam,
    Stay,
    /// Stay, and the home stream has ended, so no other instruction can follow.
    StayForGood,
}

/// A segment's role for a consumer.
#[derive(Clone, Debug)]
pub(super) enum Role {
    /// The consumer does not use segment affinity.
    Always,
    Home(watch::Sender<Directive>),
    Away(watch::Receiver<Directive>),
}

/// Chosen by name, so that a consumer has the same home as the one that it replaces.
pub(super) fn home_of(name: &ConsumerName, segments: &[u32]) -> Option<u32> {
    let at = (key_hash(name.as_str().as_bytes()) as usize).checked_rem(segments.len())?;
    Some(segments[at])
}

impl Role {
    /// Returns the roles for the home segment, and for each other segment.
    pub(super) fn in_crowd() -> (Self, Self) {
        let (home, away) = watch::channel(Directive::Roam);
        (Self::Home(home), Self::Away(away))
    }

    /// For the next open frame.
    pub(super) fn on_the_wire(&self) -> Home {
        match self {
            Self::Home(directive) if *directive.borrow() == Directive::Roam => Home::ReadyToRoam,
            Self::Home(_) => Home::Stayed,
            Self::Always | Self::Away(_) => Home::Unspecified,
        }
    }

    /// Records an instruction from the segment's server. Only the home segment's instructions apply.
    pub(super) fn on_directive(&self, news: Directive) {
        if let Self::Home(directive) = self {
            directive.send_if_modified(|directive| std::mem::replace(directive, news) != news);
        }
    }

    /// Records that the segment is no longer consumed.
    pub(super) fn on_ended(&self) {
        if self.on_the_wire() == Home::Stayed {
            self.on_directive(Directive::StayForGood);
        }
    }

    /// Whether the segment's messages are wanted now.
    pub(super) fn takes(&self) -> bool {
        !matches!(self, Self::Away(directive) if *directive.borrow() != Directive::Roam)
    }

    /// Whether the segment's messages will never be wanted again.
    pub(super) fn is_over(&self) -> bool {
        matches!(self, Self::Away(directive) if *directive.borrow() == Directive::StayForGood)
    }

    /// Changes of [`Self::takes`] and [`Self::is_over`].
    pub(super) fn changed(&self) -> Changed<Directive> {
        Changed::new(match self {
            Self::Away(directive) => directive.clone(),
            Self::Always | Self::Home(_) => watch::channel(Directive::Roam).1,
        })
    }
}
