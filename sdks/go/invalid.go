package geminga

import (
	"slices"

	pb "geminga.io/sdks/go/gemingav1"
)

// invalidMessage was removed from its batch, where it had this place at the time.
type invalidMessage struct {
	place int
	err   *Error
}

// removeInvalid fails the one message that a refusal names. It reports whether the rest of its batch is to be sent again.
func (s *publishing) removeInvalid(refused *pb.BatchRefused, err *Error) bool {
	at := slices.IndexFunc(s.chain.batches, func(b *batch) bool { return b.hi == refused.HiSequence && b.inFlight })
	if refused.Record == nil || at < 0 {
		return false
	}
	b := s.chain.batches[at]
	if b.txn != nil || b.count() == 1 || *refused.Record >= uint32(b.count()) {
		return false
	}
	s.failOne(b, int(*refused.Record), err)
	return true
}

func (s *publishing) failOne(b *batch, place int, err *Error) {
	s.log.Warn("messages failed", "messages", 1, "error", err)
	if b.uncertain {
		err = failure(ErrIndeterminate, "%s", err.words())
	}
	b.remove(place, s.producer.options.Compression)
	b.outcome.invalid = append(b.outcome.invalid, invalidMessage{place, err})
}

// withhold fails the messages of the next batch that name a lost schema, and reports whether it had any. A transaction's batch fails
// as a whole.
func (s *publishing) withhold() bool {
	schemas := &s.life.client.pool.schemas
	if !schemas.hasLost() {
		return false
	}
	at := len(s.chain.batches) - s.chain.unsent()
	b := s.chain.batches[at]
	rest, _ := decompress(b.codec, uint32(b.plainBytes), b.payload) // this producer encoded it, so nothing here can fail
	var refused []invalidMessage
	for place := range b.count() {
		var record []byte
		record, rest, _ = nextRecord(rest)
		if err := schemas.refuse(s.watch.topic, b.message(place, record)); err != nil {
			refused = append(refused, invalidMessage{place, err})
		}
	}
	if len(refused) > 0 && (b.txn != nil || len(refused) == b.count()) {
		s.fail(refused[0].err, s.chain.remove(at))
		return true
	}
	for _, one := range slices.Backward(refused) {
		s.failOne(b, one.place, one.err)
	}
	return len(refused) > 0
}

// remove makes a new payload and index, since the connection of a broken stream may still read the old ones. The sequences stay.
func (b *batch) remove(place int, compression Compression) {
	plain, _ := decompress(b.codec, uint32(b.plainBytes), b.payload) // this producer encoded it, so nothing here can fail
	from := plain
	for range place {
		_, from, _ = nextRecord(from)
	}
	_, rest, _ := nextRecord(from)
	plain = slices.Concat(plain[:len(plain)-len(from)], rest)
	b.plainBytes = len(plain)
	b.codec, b.payload = compress(plain, compression)
	x := b.index
	b.index = &pb.RecordIndex{
		KeyHash: without(x.KeyHash, place), HasKey: without(x.HasKey, place), DeliverAtMs: without(x.DeliverAtMs, place),
		Priority: without(x.Priority, place), TtlMs: without(x.TtlMs, place),
	}
}

func without[T any](array []T, place int) []T {
	if len(array) == 0 {
		return nil
	}
	return slices.Concat(array[:place], array[place+1:])
}
