package geminga

import (
	"cmp"
	"maps"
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
	s.failSome(b, map[int]*Error{int(*refused.Record): err})
	return true
}

// failSome fails the messages at these places.
func (s *publishing) failSome(b *batch, refused map[int]*Error) {
	places := slices.Sorted(maps.Keys(refused))
	s.log.Warn("messages failed", "messages", len(places), "error", refused[places[0]])
	b.remove(refused, s.producer.options.Compression)
	for _, place := range slices.Backward(places) {
		err := refused[place]
		if b.uncertain {
			err = failure(ErrIndeterminate, "%s", err.words())
		}
		s.operation.count(1, err.errorType())
		b.outcome.invalid = append(b.outcome.invalid, invalidMessage{place, err})
	}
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
	refused := map[int]*Error{}
	var first *Error
	for place := range b.count() {
		var record []byte
		record, rest, _ = nextRecord(rest)
		if err := schemas.refuse(s.watch.topic, b.message(place, record)); err != nil {
			refused[place], first = err, cmp.Or(first, err)
		}
	}
	switch {
	case first == nil:
		return false
	case b.txn != nil || len(refused) == b.count():
		s.fail(first, s.chain.remove(at))
	default:
		s.failSome(b, refused)
	}
	return true
}

// remove makes a new payload and index, since the connection of a broken stream may still read the old ones. The sequences stay.
func (b *batch) remove(gone map[int]*Error, compression Compression) {
	from, _ := decompress(b.codec, uint32(b.plainBytes), b.payload) // this producer encoded it, so nothing here can fail
	plain := make([]byte, 0, len(from))
	for place := range b.count() {
		_, rest, _ := nextRecord(from)
		if gone[place] == nil {
			plain = append(plain, from[:len(from)-len(rest)]...)
		}
		from = rest
	}
	b.plainBytes = len(plain)
	b.codec, b.payload = compress(plain, compression)
	x := b.index
	b.index = &pb.RecordIndex{
		KeyHash: without(x.KeyHash, gone), HasKey: without(x.HasKey, gone), DeliverAtMs: without(x.DeliverAtMs, gone),
		Priority: without(x.Priority, gone), TtlMs: without(x.TtlMs, gone),
	}
}

func without[T any](array []T, gone map[int]*Error) (kept []T) {
	for place, value := range array {
		if gone[place] == nil {
			kept = append(kept, value)
		}
	}
	return kept
}
