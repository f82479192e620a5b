//! Decides where each partition that is due is read: here, at its owner, or by the client at a follower in its zone (KIP-392).

use std::sync::Arc;

use geminga_core::{ExternalRead, Refusal, RouteToOwner, config::KAFKA};
use geminga_groups::{ReadFailure, ReadVisibility, ReadableSegment, ReadableTopic};
use geminga_kafka_protocol::{
    Code,
    messages::{FetchRequest, FetchedPartition},
};
use geminga_proto::{ids::SegmentId, reason::Reason};
use tokio::time::{Instant, timeout_at};

use super::{
    Fetch, Key, LocalPart, PLACING_MAX, PartitionAnswer, RemotePart, isolation, late,
    relayed::BatchSource,
};
use crate::{configs::Kept, failure::Failure, in_turns};

enum Route<'a> {
    /// With the client's offset, if that is valid.
    Local(ReadableSegment<'a>, Result<u64, ReadFailure>),
    Remote(RemotePart),
    /// The client should ask the owner.
    NotOwner(Refusal),
}

async fn find<'a>(
    topic: &ReadableTopic<'a>,
    (segment, offset): (u32, i64),
    view: ReadVisibility,
    zone: &str,
) -> Result<Route<'a>, Failure> {
    let (owner, source) = match topic.reader(KAFKA, segment, view).await {
        Ok(RouteToOwner::Local(reader)) => {
            let from = reader.begin_at(offset).await;
            return Ok(Route::Local(reader, from));
        }
        Ok(RouteToOwner::Remote(owner)) => (owner, BatchSource::Owner),
        Err(refusal) if refusal.reason == Reason::NotOwner => {
            match topic.followed_owner(KAFKA, segment, zone) {
                Some(owner) => (owner, BatchSource::Bookies),
                None => return Ok(Route::NotOwner(refusal)),
            }
        }
        Err(refusal) => return Err(refusal.into()),
    };
    let (id, ends) = (SegmentId { topic: topic.topic().id, segment }, topic.reported_ends(&owner));
    Ok(Route::Remote(RemotePart { id, owner: (owner.address, source), ends }))
}

/// The routes of these partitions, each with the client's offset, in their order. Only those that are not loaded here need a future.
async fn find_all<'a>(
    topic: &ReadableTopic<'a>,
    wanted: &[(u32, i64)],
    request: &FetchRequest,
    deadline: Instant,
) -> Vec<Result<Route<'a>, Failure>> {
    let view = ReadVisibility {
        view: Kept::of(topic.topic()).view(),
        isolation: isolation(request.isolation_level),
    };
    let loaded = topic.loaded_readers(wanted.iter().map(|one| one.0), view);
    let (mut known, mut finds) = (Vec::with_capacity(wanted.len()), Vec::new());
    for (reader, one) in loaded.into_iter().zip(wanted) {
        let from = reader.as_ref().and_then(|reader| reader.try_begin_at(one.1));
        match reader.zip(from) {
            Some((reader, from)) => known.push(Some(Route::Local(reader, Ok(from)))),
            None => {
                known.push(None);
                finds.push(timeout_at(deadline, find(topic, *one, view, &request.rack_id)));
            }
        }
    }
    let found = if finds.is_empty() { Vec::new() } else { in_turns(finds).await };
    let mut found = found.into_iter();
    let mut routes = Vec::with_capacity(known.len());
    for route in known {
        routes.push(match route {
            Some(route) => Ok(route),
            None => found.next().and_then(Result::ok).unwrap_or_else(|| Err(late())),
        });
    }
    routes
}

impl<'a> Fetch<'a> {
    /// Routes the partitions that are due. Returns the indexes of the local ones.
    pub(super) async fn route(&mut self) -> Vec<usize> {
        let (client, request, mut local) = (self.client, self.request, Vec::new());
        let deadline = Instant::now() + PLACING_MAX;
        for (name, mut due) in self.state.partitions.take_due() {
            let readable = client.readable(&name, self.state.partitions.highest(&name));
            let topic = timeout_at(deadline, readable).await.unwrap_or_else(|_| Err(late()));
            let revision = topic.as_ref().ok().map(|topic| topic.topic().revision.0);
            self.state.partitions.note_revision(&name, revision, &mut due);
            client.kafka.metrics.fetched_partitions.inc_by(due.len() as u64);
            let mut wanted: Vec<(u32, i64)> = Vec::with_capacity(due.len());
            local.reserve(due.len());
            for index in due {
                let key = (Arc::clone(&name), index);
                self.unasked.remove(&key);
                match (self.opened.get(&key).copied(), &topic) {
                    (Some(n), Err(failure)) => self.fail_here(n, failure.clone()),
                    (None, Err(failure)) => self.fail(key, None, failure.clone()),
                    (Some(n), Ok(_)) => match self.local[n].reader.check_served() {
                        Ok(()) => local.push(n),
                        Err(refusal) => self.fail_here(n, refusal.into()),
                    },
                    (None, Ok(_)) => {
                        let offset = self.state.partitions.get(&key).map_or(0, |it| it.offset);
                        wanted.push((index.cast_unsigned(), offset));
                    }
                }
            }
            let Ok(topic) = &topic else { continue };
            topic.note_consumer().await;
            if wanted.is_empty() {
                continue;
            }
            let routes = find_all(topic, &wanted, request, deadline).await;
            let hash = client.reader_hash(self.header);
            self.local
                .reserve(routes.iter().filter(|it| matches!(it, Ok(Route::Local(..)))).count());
            for ((segment, _), route) in wanted.into_iter().zip(routes) {
                let key: Key = (Arc::clone(&name), segment.cast_signed());
                let id = SegmentId { topic: topic.topic().id, segment };
                match route {
                    Ok(Route::Local(reader, from)) => {
                        if let Ok(offset) = &from {
                            client.kafka.services.groups.note_external_read(
                                topic.topic(),
                                id.segment,
                                hash,
                                ExternalRead::FetchFrom(*offset),
                            );
                        }
                        local.push(self.open(key, id, reader, from));
                    }
                    Ok(Route::Remote(part)) => drop(self.unasked.insert(key, part)),
                    Ok(Route::NotOwner(refusal)) => {
                        match self.state.to_owners.relay_or_refuse(&client.session, id, refusal) {
                            Ok(owner) => {
                                let ends = topic.reported_ends(&owner);
                                let part = RemotePart {
                                    id,
                                    owner: (owner.address, BatchSource::Owner),
                                    ends,
                                };
                                self.unasked.insert(key, part);
                            }
                            Err(refusal) => self.fail(key, Some(id), refusal.into()),
                        }
                    }
                    Err(failure) => self.fail(key, Some(id), failure),
                }
            }
        }
        local
    }

    /// An offset is checked before a redirect, since clients believe only the leader that it is out of range.
    fn open(
        &mut self,
        key: Key,
        id: SegmentId,
        reader: ReadableSegment<'a>,
        from: Result<u64, ReadFailure>,
    ) -> usize {
        let (client, n) = (self.client, self.local.len());
        let (turn, bytes_max) =
            self.state.partitions.get(&key).map_or((0, 0), |it| (it.turn, it.bytes_max));
        self.opened.insert(key.clone(), n);
        self.local.push(LocalPart::new(key, reader, *from.as_ref().unwrap_or(&0), turn, bytes_max));
        if let Err(failure) = from {
            self.fail_here(n, failure.into());
        } else if !client.session.is_relayed()
            && let Some(follower) = client.kafka.follower(id, &self.request.rack_id)
            && self.state.try_redirect(id)
        {
            client.kafka.metrics.zone_redirects.inc();
            let part = &mut self.local[n];
            (part.answer.preferred_read_replica, part.bytes_left, self.is_due) =
                (follower, 0, true);
        }
        n
    }

    pub(super) fn fail(&mut self, key: Key, id: Option<SegmentId>, failure: Failure) {
        let (error_code, _) = self.client.tell(failure.of_read());
        let fetched =
            FetchedPartition { partition_index: key.1, error_code, ..FetchedPartition::default() };
        self.answer(key, id, PartitionAnswer { fetched, ..PartitionAnswer::default() });
    }

    /// Sets the answer for a partition that is not read here.
    pub(super) fn answer(&mut self, key: Key, id: Option<SegmentId>, mut answer: PartitionAnswer) {
        let (client, code) = (self.client, answer.fetched.error_code);
        // At this error Java's consumer and librdkafka leave a follower. franz-go does so only for another preferred replica.
        // A former leader in another zone names none: librdkafka would go there without learning that it is the leader.
        if code == Code::NOT_LEADER_OR_FOLLOWER
            && client.kafka.brokers.is_own_zone(&self.request.rack_id)
            && !client.session.is_relayed()
        {
            let id = id.filter(|id| !client.kafka.brokers.all_serve(id.topic));
            let leader = id.and_then(|id| client.kafka.leader(id));
            answer.fetched.preferred_read_replica =
                leader.filter(|node| *node != client.kafka.own_node_id()).unwrap_or(-1);
        }
        self.is_due |= code != Code::NONE;
        self.answers.insert(key, answer);
    }
}
