//! Producer access (DD4): opens the streams of producers, gives each named one its own epoch, and lets one producer have exclusive
//! access to the segment.
//!
//! ```text
//! epoch    a number per named producer: it increases with each stream; a Grant in the log records it before the stream begins
//! fence    a number per segment: it increases when a producer fences all others; those admitted under a lower one are refused
//! holder   the one producer with an exclusive stream, in memory only: no other producer publishes while that stream is open
//! ```
//! Epochs and fences only rise, so replaying a Grant that a snapshot has seen changes nothing.

use geminga_proto::storage::v1::entry_header::Grant;

use super::{Producer, ProducerId, Window};

/// The access mode, which decides whether other producers may publish to the segment too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Access {
    #[default]
    Shared,
    /// No other producer publishes while this producer's stream is open. Refused while a stream of another producer is open.
    Exclusive,
    /// Like exclusive, and once it is admitted it fences the producers that were before it: they cannot resume after its stream has
    /// ended. For named producers only.
    ExclusiveAfterOthers,
    /// Like exclusive, but producers with open streams are fenced instead of causing a refusal. The fencing outlives the owner: a
    /// fenced session, or a named producer that resumes from an epoch that it holds, is still refused. For named producers only.
    ExclusiveWithFencing,
}

impl Access {
    fn fences(self) -> bool {
        matches!(self, Self::ExclusiveAfterOthers | Self::ExclusiveWithFencing)
    }
}

/// A stream to be opened.
#[derive(Clone, Copy, Debug)]
pub struct Open<'a> {
    pub id: &'a ProducerId,
    pub session: bool,
    /// Must not be lower than before (DD5).
    pub stream: u64,
    /// False for a resume, which is refused if the session may have been forgotten.
    pub may_create: bool,
    pub access: Access,
    /// The epoch that this producer received from an earlier owner or for an earlier stream, if it resumes from there.
    pub held_epoch: Option<u64>,
    pub now_ms: u64,
    pub producers_max: usize,
}

/// The next step of an open.
#[derive(Clone, Debug, PartialEq)]
pub enum Opened {
    /// The stream may start after this sequence.
    At { epoch: u64, persisted: u64 },
    /// Batches of an earlier stream are in flight: see [`Window::reopen`].
    Pending,
    /// The stream opens once this grant is stored, after the batches in flight: see [`Window::reopen`].
    Grant(Grant),
}

/// Why a stream was not opened. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpenRefused {
    /// The window is at its limit of producers, and none can be evicted.
    Full,
    /// A resume of a session that may have been forgotten.
    Unknown,
    /// The stream number is lower than that of a stream opened before (DD5).
    OldStream { current: u64 },
    /// Since the epoch it holds another stream of its name was opened, or it was fenced.
    OldEpoch { current: u64 },
    /// This producer has exclusive access to the segment.
    Held { holder: ProducerId },
    /// The producer wants exclusive access, but other producers have open streams.
    OthersConnected,
    /// A session producer cannot fence others.
    NotNamed,
}

impl Window {
    /// Opens a stream; batches of the producer's older streams are refused from now on. The answer waits while any of those are in
    /// flight. A producer that received a `persisted` below them could give their sequences to other messages, and would mistake
    /// their receipts for its own (DD4).
    ///
    /// # Errors
    /// [`OpenRefused`].
    pub fn open(&mut self, open: &Open<'_>) -> Result<Opened, OpenRefused> {
        let &Open { id, session, stream, access, now_ms, .. } = open;
        self.admit(open)?;
        let fence = self.fence;
        let known = self.producers.get_mut(id);
        let is_new = known.as_ref().is_none_or(|known| stream > known.stream);
        match known {
            Some(known) if known.stream == stream => known.streams += 1,
            Some(known) => (known.stream, known.streams) = (stream, 1),
            None => {
                if self.producers.len() >= open.producers_max && !self.evict_oldest_session() {
                    return Err(OpenRefused::Full);
                }
                let mut new = Producer::new(session, stream, 0, now_ms);
                new.streams = 1;
                self.producers.insert(id.clone(), new);
            }
        }
        match access {
            Access::Shared if is_new && self.holds(id) => self.holder = None,
            Access::Shared => {}
            Access::Exclusive | Access::ExclusiveAfterOthers | Access::ExclusiveWithFencing => {
                self.holder = Some((id.clone(), stream));
            }
        }
        self.fence = fence + u64::from(access.fences());
        let fence = self.fence;
        let producer = self.producers.get_mut(id).expect("inserted or found above");
        producer.last_seen_ms = now_ms;
        producer.admitted = fence;
        if session || !(is_new || access.fences()) {
            return Ok(producer.opened());
        }
        producer.epoch += 1;
        Ok(Opened::Grant(Grant {
            producer: String::from_utf8_lossy(id).into_owned(),
            epoch: producer.epoch,
            stream_number: stream,
            fence,
        }))
    }

    /// Continues an open that waited for batches in flight, or for its grant.
    ///
    /// # Errors
    /// [`OpenRefused`]: a later stream was opened meanwhile, or another producer took exclusive access.
    pub fn reopen(&self, id: &ProducerId, stream: u64) -> Result<Opened, OpenRefused> {
        let producer = self.producers.get(id).ok_or(OpenRefused::Unknown)?;
        if stream < producer.stream {
            return Err(OpenRefused::OldStream { current: producer.stream });
        }
        if producer.admitted < self.fence {
            return Err(OpenRefused::OldEpoch { current: producer.epoch });
        }
        Ok(producer.opened())
    }

    /// One above the number of the producer's last stream.
    #[must_use]
    pub fn next_stream(&self, id: &ProducerId) -> u64 {
        self.producers.get(id).map_or(0, |known| known.stream).saturating_add(1)
    }

    fn admit(&self, open: &Open<'_>) -> Result<(), OpenRefused> {
        let known = self.producers.get(open.id);
        if known.is_none() && !open.may_create && !self.would_know(open.id) {
            return Err(OpenRefused::Unknown);
        }
        if let Some(known) = known {
            let fenced = known.admitted < self.fence;
            let resumes = open.session || open.held_epoch.is_some();
            if (fenced && resumes) || open.held_epoch.is_some_and(|held| held < known.epoch) {
                return Err(OpenRefused::OldEpoch { current: known.epoch });
            }
            if open.stream < known.stream {
                return Err(OpenRefused::OldStream { current: known.stream });
            }
        }
        let holder =
            self.holder.as_ref().map(|(holder, _)| holder).filter(|holder| *holder != open.id);
        match (open.access, holder) {
            (access, _) if access.fences() && open.session => Err(OpenRefused::NotNamed),
            (Access::ExclusiveWithFencing, _) => Ok(()),
            (_, Some(holder)) => Err(OpenRefused::Held { holder: holder.clone() }),
            (Access::Shared, None) => Ok(()),
            (Access::Exclusive | Access::ExclusiveAfterOthers, None) => {
                // A fenced stream stays open until its next batch, which may never come.
                let others = |(id, one): (&ProducerId, &Producer)| {
                    id != open.id && one.streams > 0 && one.admitted >= self.fence
                };
                match self.producers.iter().any(others) {
                    true => Err(OpenRefused::OthersConnected),
                    false => Ok(()),
                }
            }
        }
    }

    /// The producer that has exclusive access.
    #[must_use]
    pub fn holder(&self) -> Option<&ProducerId> {
        self.holder.as_ref().map(|(holder, _)| holder)
    }

    fn holds(&self, id: &ProducerId) -> bool {
        self.holder.as_ref().is_some_and(|(holder, _)| holder == id)
    }

    /// Replays a grant while a segment is loaded (DD2).
    pub fn replay_grant(&mut self, grant: &Grant, at_ms: u64) {
        self.fence = self.fence.max(grant.fence);
        let new = || Producer::new(false, grant.stream_number, 0, at_ms);
        let id = ProducerId::from(grant.producer.clone());
        let producer = self.producers.entry(id).or_insert_with(new);
        if grant.epoch > producer.epoch {
            (producer.epoch, producer.admitted) = (grant.epoch, grant.fence);
            producer.stream = producer.stream.max(grant.stream_number);
        }
        producer.last_seen_ms = producer.last_seen_ms.max(at_ms);
    }

    /// The epoch that entries of this producer carry.
    #[must_use]
    pub fn epoch(&self, id: &ProducerId) -> u64 {
        self.producers.get(id).map_or(0, |producer| producer.epoch)
    }
}

impl Producer {
    fn opened(&self) -> Opened {
        match self.pending.is_empty() {
            true => Opened::At { epoch: self.epoch, persisted: self.persisted },
            false => Opened::Pending,
        }
    }
}
