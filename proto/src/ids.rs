//! Newtypes for every numeric id.

use std::fmt;

macro_rules! id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }

        impl From<$inner> for $name {
            fn from(value: $inner) -> Self {
                Self(value)
            }
        }
    };
}

id!(
    /// A replicated ledger. 8 bits of cluster generation, 56 of counter; never reused.
    LedgerId(u64)
);
id!(
    /// An entry of a ledger, dense from 0.
    EntryId(u64)
);
id!(
    /// One formatting of a bookie's disks, interned as a number at cookie creation; 0 is never used (it encodes a vacant
    /// slot). 8 bits of generation, 24 of counter. An empty bookie behind an old address is another incarnation.
    Incarnation(u32)
);
id!(
    /// A topic; never reused, not even for the same name.
    TopicId(u64)
);
id!(
    /// A subscription; never reused.
    SubscriptionId(u64)
);
id!(
    /// A position in a segment: dense, assigned at append.
    Offset(u64)
);
id!(
    /// An ownership epoch of a segment (O2); grows with every takeover.
    Epoch(u64)
);
id!(
    /// A hash range over segments, the unit of ownership claims.
    Bundle(u32)
);

/// Index of a holder in an ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(pub usize);

impl TopicId {
    /// The system topic whose segments are the logs of the transaction coordinators. The ids of other topics begin at 1.
    pub const TRANSACTIONS: Self = Self(0);

    /// The bits that make the id of a topic into those of its hidden topics. They lie below the byte of the cluster's generation.
    const HIDDEN: [u64; 2] = [1 << 55, 1 << 54];

    /// The ids of the hidden topics with this topic's half messages, and with their outcomes. Part of the stored format.
    #[must_use]
    pub fn half_logs(self) -> [Self; 2] {
        Self::HIDDEN.map(|bit| Self(self.0 | bit))
    }

    /// The id of the hidden topic with this topic's scheduled messages. Part of the stored format.
    #[must_use]
    pub fn scheduled_log(self) -> Self {
        Self(self.0 | Self::HIDDEN[0] | Self::HIDDEN[1])
    }

    /// Whether this is a topic's [`Self::scheduled_log`].
    #[must_use]
    pub fn is_scheduled_log(self) -> bool {
        self == self.scheduled_log()
    }

    /// The ids of all hidden topics that this topic can have.
    #[must_use]
    pub fn hidden_logs(self) -> [Self; 3] {
        let [messages, outcomes] = self.half_logs();
        [messages, outcomes, self.scheduled_log()]
    }

    /// The topic that has this one among its [`Self::hidden_logs`].
    #[must_use]
    pub fn owner_of_half_log(self) -> Option<Self> {
        let owner = Self(self.0 & !(Self::HIDDEN[0] | Self::HIDDEN[1]));
        (owner != self).then_some(owner)
    }

    /// The topic that clients know: this one, or the one whose half or scheduled messages it holds.
    #[must_use]
    pub fn visible(self) -> Self {
        self.owner_of_half_log().unwrap_or(self)
    }

    /// Whether this is the first of a topic's [`Self::half_logs`].
    #[must_use]
    pub fn has_half_messages(self) -> bool {
        self.0 & Self::HIDDEN[0] != 0 && !self.is_scheduled_log()
    }
}

impl EntryId {
    /// The entry after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl Offset {
    /// The offset `count` further on.
    #[must_use]
    pub fn advance(self, count: u64) -> Self {
        Self(self.0 + count)
    }
}

/// A segment of a topic: a key range, one managed ledger, the unit of order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SegmentId {
    /// The topic.
    pub topic: TopicId,
    /// Number within the topic, from 0.
    pub segment: u32,
}

impl SegmentId {
    /// The bundle that this segment falls into, of `bundles` ("Words").
    #[must_use]
    pub fn bundle(self, bundles: u32) -> Bundle {
        let mut bytes = [0u8; 12];
        bytes[..8].copy_from_slice(&self.topic.0.to_le_bytes());
        bytes[8..].copy_from_slice(&self.segment.to_le_bytes());
        Bundle(crate::key_hash::key_hash(&bytes) % bundles.max(1))
    }
}

impl fmt::Display for SegmentId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.segment)
    }
}

/// The bits of an id that carry the cluster generation ("Metadata").
#[must_use]
pub fn generation_base_64(generation: u8) -> u64 {
    u64::from(generation) << 56
}

/// As [`generation_base_64`], for incarnation numbers.
#[must_use]
pub fn generation_base_32(generation: u8) -> u32 {
    u32::from(generation) << 24
}
