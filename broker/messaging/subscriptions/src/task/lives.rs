//! Heartbeats and endings of consumers' streams. A stream ends cleanly if its consumer leaves, or half-closes and reads the end.
//! Otherwise it is broken, and the consumer has a grace period to reconnect.

use geminga_connections::listener::{LivenessAction, StreamReadState, silent};
use geminga_proto::v1::{Ping, consume_reply::Reply};
use tokio::time::Instant;

use super::{DispatcherTask, members::Member};

/// The reason why a stream takes no more frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The client half-closed the stream. The end is clean if the client still reads the end of the stream; otherwise the stream is
    /// broken.
    HalfClosed,
    /// The client said that it leaves.
    Left,
    /// The client was asked to reconnect, and its time is over. It may come back.
    TimeOver,
    /// The segment moves to another broker, and the client follows it.
    Moved,
}

impl Member {
    fn hearing(&self, settles_max: usize) -> StreamReadState {
        match self.ending {
            Some(_) => StreamReadState::Deaf,
            None if !self.outbox.is_open() => StreamReadState::Full,
            None if self.waits_for_ack || self.settles >= settles_max => StreamReadState::Deaf,
            None => StreamReadState::Listens,
        }
    }
}

impl DispatcherTask {
    /// Sends heartbeats that are due, and asks old streams to reconnect.
    pub(super) fn look_at_lives(&mut self) {
        let now = self.now;
        while let Some((_, consumer)) = self.lives.first().copied().filter(|(at, _)| *at <= now) {
            self.lives.pop_first();
            self.look_at_life(consumer, now);
            if let Some(next) = self.members.get(&consumer).and_then(|member| member.life.next()) {
                self.lives.insert((next, consumer));
            }
        }
    }

    /// Ends the streams of consumers that hoard messages while others are idle. Each resumes with the messages that its application
    /// has taken (L8).
    pub(super) fn ask_hoarders_to_resume(&mut self) {
        while let Some(consumer) = self.dispatcher.next_hoarder() {
            let Some(Member { life, .. }) = self.members.get_mut(&consumer) else { continue };
            if let Some(at) = life.next() {
                self.lives.remove(&(at, consumer));
            }
            life.go_early(self.now);
            self.lives.extend(life.next().map(|at| (at, consumer)));
        }
    }

    fn look_at_life(&mut self, consumer: u64, now: Instant) {
        let settles_max = self.shared.core.config.limits.settles_in_flight_max;
        while let Some(member) = self.members.get_mut(&consumer) {
            let (traffic, hearing) = (member.outbox.traffic(), member.hearing(settles_max));
            match member.life.look(now, traffic, hearing) {
                None => return,
                Some(LivenessAction::Say) => member.push(Reply::Pong(Ping { token: 0 })),
                Some(LivenessAction::Silent) => {
                    self.lose(consumer);
                    self.finish(consumer, Err(silent()));
                }
                Some(LivenessAction::Go(by)) => {
                    member.push(Reply::GoAway(self.shared.core.rotate(&self.segment, by)));
                }
                Some(LivenessAction::Leave) => self.ends(consumer, Ending::TimeOver),
            }
        }
    }

    /// Marks the stream to end once its settles are answered. The first reason wins, with one exception: a client that half-closed
    /// and never reads the end is ended at its deadline.
    pub(super) fn ends(&mut self, consumer: u64, ending: Ending) {
        let Some(member) = self.members.get_mut(&consumer) else { return };
        match (member.ending, ending) {
            (None, _) | (Some(Ending::HalfClosed), Ending::TimeOver) => {
                member.ending = Some(ending);
            }
            (Some(_), _) => {}
        }
        self.leavers.insert(consumer);
        self.dispatcher.flush();
        self.dispatcher.set_credit(consumer, 0, 0);
        if ending == Ending::Left {
            // The consumer's messages are free at once, with their attempts unchanged.
            self.dispatcher.detach(consumer, true);
        }
    }

    /// Ends the streams that are marked to end and have received every answer.
    pub(super) fn let_leavers_go(&mut self) {
        if self.leavers.is_empty() {
            return;
        }
        let done = |member: &Member| member.ending.filter(|_| member.settles == 0);
        let leavers: Vec<(u64, Ending)> = self
            .leavers
            .iter()
            .filter_map(|consumer| Some((*consumer, done(self.members.get(consumer)?)?)))
            .collect();
        if !leavers.is_empty() {
            // A call that follows the end of a stream must not see its consumer, if that has left.
            self.count();
        }
        for (consumer, ending) in leavers {
            let Some(member) = self.members.get(&consumer) else { continue };
            let clean = match ending {
                Ending::HalfClosed if member.outbox.has_ended() => true,
                Ending::HalfClosed => {
                    member.outbox.close();
                    continue;
                }
                Ending::Left => true,
                Ending::TimeOver => false,
                Ending::Moved => {
                    let (id, moved) = (self.segment.id(), self.segment.moved().unwrap_or_default());
                    member.push(Reply::GoAway(self.shared.core.keeping_zone(id, moved)));
                    false
                }
            };
            if clean {
                self.dispatcher.detach(consumer, true);
            } else {
                self.lose(consumer);
            }
            self.finish(consumer, Ok(()));
        }
    }
}
