//! Opens streams of batches: at once, or when all in-flight batches of their producers have an outcome.

use bytes::Bytes;
use geminga_proto::{
    ids::Offset,
    storage::v1::{DedupSnapshot, entry_header::control::Kind},
};

use super::{Answer, Publishing};
use crate::{
    dedup::{Open, OpenRefused, Opened, ProducerId, SESSION_PREFIX, new_session, wraps},
    error::ProducerError,
    moment::Moment,
    types::{ProducerIdentity, ProducerOpen, ProducerOpened},
};

/// A stream about to be opened. It waits for batches in flight, or for its grant.
pub(in crate::segment) struct Opening {
    id: ProducerId,
    session: bool,
    stream: u64,
    answer: Answer<ProducerOpened, ProducerError>,
}

impl Publishing {
    /// Opens a stream, or answers with the reason for refusal. Returns whether a grant is written to the log for it. `may_write`
    /// says whether a grant can be written.
    pub(in crate::segment) fn open_producer(
        &mut self,
        open: ProducerOpen,
        answer: Answer<ProducerOpened, ProducerError>,
        may_write: bool,
    ) -> bool {
        let (id, session, may_create) = match &open.identity {
            ProducerIdentity::Named(name) => {
                (ProducerId::from(name.as_str().to_owned()), false, true)
            }
            ProducerIdentity::Resume(token)
                if token.starts_with(SESSION_PREFIX.as_bytes()) && !wraps(token) =>
            {
                (token.clone(), true, false)
            }
            ProducerIdentity::Resume(_) => {
                let _ = answer.send(Err(ProducerError::UnknownSession));
                return false;
            }
            ProducerIdentity::Session => {
                let uuid = self.shared.resources.random.uuid();
                (new_session(uuid, *self.shared.end.borrow()), true, true)
            }
        };
        self.note_ended_streams();
        // A grant goes into the ledger; the window does not know yet whether there will be one.
        let refusal = if !session && !may_write {
            Some(ProducerError::MetadataUnavailable)
        } else if str::from_utf8(&id).is_err() {
            Some(ProducerError::UnknownSession)
        } else {
            None
        };
        if let Some(refusal) = refusal {
            let _ = answer.send(Err(refusal));
            return false;
        }
        self.open_stream(open, id, session, may_create, answer)
    }

    fn open_stream(
        &mut self,
        mut open: ProducerOpen,
        id: ProducerId,
        session: bool,
        may_create: bool,
        answer: Answer<ProducerOpened, ProducerError>,
    ) -> bool {
        if self.window.is_leaving(&id) {
            self.wait_for_name(open, answer);
            return false;
        }
        if open.stream_number == ProducerOpen::NEXT_STREAM {
            open.stream_number = self.window.next_stream(&id);
        }
        let stream = open.stream_number;
        let opened = self.window.open(&Open {
            id: &id,
            session,
            stream,
            may_create,
            access: open.access,
            held_epoch: open.held_epoch,
            now_ms: self.shared.now_ms(),
            producers_max: self.shared.config().producers_max,
        });
        if opened == Err(OpenRefused::Full) {
            self.wait_for_capacity(open, answer);
            return false;
        }
        let opening = Opening { id, session, stream, answer };
        match opened {
            // The grant is queued after everything in flight. The stream opens when the grant is durable (DD4).
            Ok(Opened::Grant(grant)) => {
                self.push_control(Kind::Grant(grant), Some(opening));
                true
            }
            opened => {
                self.go_on(opened, opening);
                false
            }
        }
    }

    /// Streams that waited for earlier ones are tried again: some batches have an outcome.
    pub(super) fn retry_openings(&mut self) {
        for opening in std::mem::take(&mut self.openings) {
            self.retry(opening);
        }
    }

    pub(super) fn retry(&mut self, opening: Opening) {
        let opened = self.window.reopen(&opening.id, opening.stream);
        self.go_on(opened, opening);
    }

    fn go_on(&mut self, opened: Result<Opened, OpenRefused>, opening: Opening) {
        let now_ms = self.shared.now_ms();
        let opened = match opened {
            Ok(Opened::At { epoch, persisted }) => {
                let token = if opening.session { opening.id.clone() } else { Bytes::new() };
                let name = String::from_utf8_lossy(&opening.id).into_owned();
                let (id, stream_number) = (opening.id.clone(), opening.stream);
                let (_, checkpoint) = self.window.stored(&id);
                Ok(ProducerOpened { id, name, stream_number, token, epoch, persisted, checkpoint })
            }
            Ok(Opened::Pending | Opened::Grant(_)) => {
                // The requester may be gone by now. Then no stream is opened, and no caller waits.
                match opening.answer.is_closed() {
                    true => self.window.disconnected(&opening.id, opening.stream, now_ms),
                    false => self.openings.push(opening),
                }
                return;
            }
            Err(refused) => Err(self.refusal_of(refused)),
        };
        if let Err(Ok(_unheard)) = opening.answer.send(opened) {
            self.window.disconnected(&opening.id, opening.stream, now_ms);
        }
    }

    fn refusal_of(&self, refused: OpenRefused) -> ProducerError {
        match refused {
            OpenRefused::Full => self.too_many_producers(),
            OpenRefused::Unknown => ProducerError::UnknownSession,
            OpenRefused::OldStream { current: last } => {
                self.shared.metrics().refuse("stream_number");
                ProducerError::StaleStream { last }
            }
            OpenRefused::OldEpoch { current } => ProducerError::StaleEpoch { current },
            OpenRefused::Held { holder } => {
                ProducerError::Held { holder: String::from_utf8_lossy(&holder).into_owned() }
            }
            OpenRefused::OthersConnected => ProducerError::OthersConnected,
            OpenRefused::NotNamed => ProducerError::NotNamed,
        }
    }

    /// The stream's grant is not stored.
    pub(super) fn give_up(&mut self, opening: Opening, error: ProducerError) {
        self.window.disconnected(&opening.id, opening.stream, self.shared.now_ms());
        let _ = opening.answer.send(Err(error));
    }

    /// Refuses every stream that waits to open.
    pub(in crate::segment) fn fail_openings(&mut self, error: &ProducerError) {
        for opening in std::mem::take(&mut self.openings) {
            let _ = opening.answer.send(Err(error.clone()));
        }
        self.fail_waiting_opens(error);
    }

    /// Reports the ended streams to the window.
    pub(in crate::segment) fn note_ended_streams(&mut self) {
        let now_ms = self.shared.now_ms();
        for (producer, stream) in std::mem::take(&mut *self.shared.ended_streams.lock()) {
            self.window.disconnected(&producer, stream, now_ms);
        }
    }

    /// Sessions that ended long ago are forgotten.
    pub(in crate::segment) fn expire_sessions(&mut self) {
        let [idle_ms, expired_ms] = self.session_cutoffs(self.shared.resources.moment());
        self.window.expire_sessions(idle_ms);
        self.window.expire_wrapping(expired_ms, idle_ms);
    }

    pub(in crate::segment) fn may_expire_sessions(&self, now: Moment) -> bool {
        let [idle_ms, expired_ms] = self.session_cutoffs(now);
        self.window.may_expire(expired_ms, idle_ms)
    }

    /// See [`crate::dedup::Window::merge`].
    pub(in crate::segment) fn merge_producers(
        &mut self,
        copied: &DedupSnapshot,
        seen_from: Offset,
    ) {
        self.window.merge(copied, seen_from);
    }

    fn session_cutoffs(&self, now: Moment) -> [u64; 2] {
        let config = self.shared.config();
        // Only the source knows which of them are connected (SB3).
        if self.shared.role().is_standby && self.window.len() <= config.producers_max {
            return [0, 0];
        }
        [config.session_idle, config.wrapping_producer_idle]
            .map(|idle| now.before(idle.as_millis() as u64).unwrap_or(0))
    }
}
