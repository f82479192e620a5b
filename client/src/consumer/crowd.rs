//! A consumer of a crowd has one segment as its home. The server there says whether it also roams: consumes the others.

use geminga_proto::{key_hash::key_hash, names::ConsumerName, v1::Home};
use geminga_runtime::waits::Changed;
use tokio::sync::watch;

/// What the stream at home has heard last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Told {
    Roam,
    Stay,
    /// To stay; and it has ended, so it hears nothing else.
    StayForGood,
}

/// What a segment is to a consumer.
#[derive(Clone, Debug)]
pub(super) enum Role {
    /// The consumer is of no crowd.
    Always,
    Home(watch::Sender<Told>),
    Away(watch::Receiver<Told>),
}

/// By the name, so that a consumer meets the one that it replaces.
pub(super) fn home_of(name: &ConsumerName, segments: &[u32]) -> Option<u32> {
    let at = (key_hash(name.as_str().as_bytes()) as usize).checked_rem(segments.len())?;
    Some(segments[at])
}

impl Role {
    /// Of the home, and of each other segment.
    pub(super) fn in_crowd() -> (Self, Self) {
        let (home, away) = watch::channel(Told::Roam);
        (Self::Home(home), Self::Away(away))
    }

    /// For the next open frame.
    pub(super) fn on_the_wire(&self) -> Home {
        match self {
            Self::Home(told) if *told.borrow() == Told::Roam => Home::ReadyToRoam,
            Self::Home(_) => Home::Stayed,
            Self::Always | Self::Away(_) => Home::Unspecified,
        }
    }

    /// The segment's server says this; only at home does it count.
    pub(super) fn on_told(&self, news: Told) {
        if let Self::Home(told) = self {
            told.send_if_modified(|told| std::mem::replace(told, news) != news);
        }
    }

    /// The segment is consumed no more.
    pub(super) fn on_ended(&self) {
        if self.on_the_wire() == Home::Stayed {
            self.on_told(Told::StayForGood);
        }
    }

    /// Whether the segment's messages are wanted now.
    pub(super) fn takes(&self) -> bool {
        !matches!(self, Self::Away(told) if *told.borrow() != Told::Roam)
    }

    /// Whether they never will be.
    pub(super) fn is_over(&self) -> bool {
        matches!(self, Self::Away(told) if *told.borrow() == Told::StayForGood)
    }

    /// Changes of [`Self::takes`] and [`Self::is_over`].
    pub(super) fn changed(&self) -> Changed<Told> {
        Changed::new(match self {
            Self::Away(told) => told.clone(),
            Self::Always | Self::Home(_) => watch::channel(Told::Roam).1,
        })
    }
}
