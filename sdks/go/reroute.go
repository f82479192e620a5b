package geminga

import (
	"cmp"
	"slices"
)

// After a split a lane lags behind the layout. It keeps taking the keys of its former range, and its batches carry the old epoch, so
// the server stores each before the cut or refuses it. Once no batch is in flight or of unknown outcome, all that are left are unpacked,
// and their messages are queued again in order (SP3).

// lagging is the lanes whose range is not that of a layout, parents first.
type lagging struct {
	layout *layout
	lanes  []*lane
}

// holder is the lagging lane that takes this hash instead of the one that the layout names, or nil. It needs the producer's lock.
func (p *Producer) holder(now *layout, hash uint32) *lane {
	if p.lagging.layout != now {
		p.lagging = lagging{layout: now}
		for _, l := range p.lanes {
			if l.keys != now.rangeOf(l.segment) {
				p.lagging.lanes = append(p.lagging.lanes, l)
			}
		}
		slices.SortFunc(p.lagging.lanes, func(a, b *lane) int { return cmp.Compare(a.segment, b.segment) })
	}
	for _, l := range p.lagging.lanes {
		if l.keys.holds(hash) {
			return l
		}
	}
	return nil
}

// followLayout adopts a newer layout, as soon as none of the batches that it affects may be stored.
func (s *publishing) followLayout(now instant) {
	p, l := s.producer, s.lane
	if p.options.Route != nil || s.watch.get() == l.routedBy {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	news := s.watch.get()
	keys := news.rangeOf(s.segment)
	if keys == l.keys {
		l.routedBy = news
		return
	}
	if !s.chain.isUnstored() {
		return
	}
	l.routedBy, l.keys, p.lagging, s.holdUntil = news, keys, lagging{}, 0
	p.reroutes++
	for _, b := range append(s.chain.takeOut(func(*batch) bool { return true }), l.batcher.expire(never)...) {
		p.requeue(b, l, now)
	}
	p.closeBatches() // a commit may be waiting for them
}

// requeue unpacks a batch of this lane, and routes its messages by the lane's layout.
func (p *Producer) requeue(b *batch, from *lane, now instant) {
	rest, cost, old := b.payload, b.cost, b.outcome
	if b.plainBytes > 0 {
		rest, _ = decompress(b.codec, uint32(b.plainBytes), b.payload) // this producer encoded it, so nothing here can fail
	}
	old.unanswered.Store(1)
	for place, hash := range b.index.KeyHash {
		var record []byte
		record, rest, _ = nextRecord(rest)
		m := b.message(place, record)
		e := entry{size: recordLen(m), hash: hash, deadline: b.deadline, traceparent: b.traceparent, expected: b.expected, txn: b.txn}
		to := from
		if at := from.routedBy.placeOf(hash); m.Key != nil && at >= 0 && from.routedBy.partitioner == PartitionerRanges {
			if to = p.holder(from.routedBy, hash); to == nil {
				to = p.laneAt(from.routedBy, from.routedBy.segments[at])
			}
		}
		if to.fenced != nil {
			p.sends.count(1, to.fenced.errorType())
			old.moved = append(old.moved, Pending{outcome: &outcome{done: alreadyDone, err: to.fenced}})
			continue
		}
		if to != from && b.expected != nil {
			err := refusal(ReasonLayoutChanged, "a split moved the key to another segment, where the expected offset does not apply; the message was not stored")
			p.sends.count(1, err.errorType())
			old.moved = append(old.moved, Pending{outcome: &outcome{done: alreadyDone, err: err}})
			continue
		}
		e.cost = min(int64(e.size+messageOverhead), cost)
		cost -= e.cost
		pending, _ := to.batcher.add(m, e, now)
		to.hasWork, old.moved = true, append(old.moved, pending)
		pending.outcome.carry(old)
		pending.observe()
	}
	p.memory.release(cost)
	if b.txn != nil {
		_ = b.txn.answered(nil)
	}
	old.partAnswered()
}

// message decodes the record at this place, and adds what the index says of it.
func (b *batch) message(place int, record []byte) *Message {
	m := new(Message)
	_ = readRecord(record, m)
	m.setSchedule(place, b.index.DeliverAtMs, b.index.Priority, b.index.TtlMs)
	return m
}

// carry records that this outcome answers messages of an older one.
func (o *outcome) carry(old *outcome) {
	if !slices.Contains(o.origins, old) {
		old.unanswered.Add(1)
		o.origins = append(o.origins, old)
	}
}

// end tells the callers, also those whose messages came from older batches.
func (o *outcome) end() {
	if o.unobserved != nil && (o.err != nil || o.invalid != nil || o.moved != nil) {
		o.unobserved.add(o)
	}
	close(o.done)
	for _, old := range o.origins {
		old.partAnswered()
	}
	o.origins = nil
}

func (o *outcome) partAnswered() {
	if o.unanswered.Add(-1) == 0 {
		o.end()
	}
}
