package geminga

import (
	"sync"
	"testing"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

func TestAMessageThatExpiresInTheWindowIsReturnedAndHoldsUpNoOther(t *testing.T) {
	s := &source{feed: &feed{ready: newSignal()}, wake: newSignal(), mu: new(sync.Mutex)}
	s.order.promised = true
	frame := &pb.Delivery{Count: 3, Deliver: []*pb.OffsetRange{{Last: 2}}, ExpiresInMs: []uint64{0, 1_000, 600_000}}
	s.deliver(frame, 3, monotonic()-instant(2*time.Second))
	for _, offset := range []uint64{0, 2} {
		if _, h, _ := s.advance(0, false); h == nil || h.offset != offset {
			t.Fatalf("got %+v, expected offset %d", h, offset)
		}
	}
	release := s.settles.frames(1)[0].GetRelease()
	if release.Counts || release.Ranges[0].First != 1 || release.Ranges[0].Last != 1 {
		t.Fatalf("got %v, expected an uncounted release of offset 1", release)
	}
}
