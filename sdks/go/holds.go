package geminga

import (
	"cmp"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	pb "geminga.io/sdks/go/gemingav1"
)

const (
	// rangesMax are named in one frame or claim, and claimsMax in one open.
	rangesMax = 1000
	claimsMax = 1000
)

type holdState uint8

const (
	// holdQueued: delivered, and on its way to the application.
	holdQueued holdState = iota
	// holdSeen: the application has it.
	holdSeen
	// holdUnseen: delivered on a stream that is gone, and kept to be given back to a server of the first release.
	holdUnseen
	// From here on it is not held. holdAccepted: it is settled for good. holdDenied: it was not granted after a break.
	holdAccepted
	holdDenied
	holdLost
)

// hold is one delivery of one message. It stays the same over breaks, while its handle changes; a message that is delivered again is
// another hold, so that a settle meant for the delivery before can be distinguished from one for this.
type hold struct {
	offset uint64
	handle string
	state  holdState
	// inWork: it is counted in isolation.inWork.
	inWork bool
	// inCall: its handler runs. It is under the lock of that call.
	inCall bool
	// era is that of the holds when it was delivered, or granted.
	era uint32
	// lease is 0 where it is held while connected. It is extended at renewAt, but not from keepUntil on.
	lease              time.Duration
	renewAt, keepUntil instant
	// ttlEnd is the end of its TTL on a Consume stream; 0: none.
	ttlEnd instant
	// extending counts the application's extends without an answer: a renewal behind one would shorten it.
	extending int32
	// end is the request that ends it, once there is one.
	end *request
	// suspect is nil for most messages.
	suspect *suspect
	// job is nil on a Consume stream.
	job *job
	// requests is shared by the holds of a delivery.
	requests *slab[request]
}

func (h *hold) isHeld() bool { return h.state < holdAccepted }

func (h *hold) expiresAt() instant {
	if h.job == nil {
		return cmp.Or(h.ttlEnd, never)
	}
	return h.job.expiresAt
}

// holds is what a consumer holds of one segment: delivered or granted, and not settled.
type holds struct {
	byOffset index
	// Nothing is held below lowest.
	lowest uint64
	// era rises when something is lost that will come again: what was known before may not be true any more.
	era uint32
	// shortestLease is of all since nothing was held; 0: none has a lease.
	shortestLease time.Duration
	// onDrop is set for a worker.
	onDrop func(*hold)
}

// put replaces what was held at the offset, and returns that.
func (s *holds) put(h *hold, now instant) (before *hold) {
	if s.byOffset.count == 0 {
		s.lowest, s.shortestLease = h.offset, 0
	}
	if before = s.byOffset.put(h.offset, h); before != nil {
		before.state = holdLost
		before.endIsolation()
	}
	s.lowest = min(s.lowest, h.offset)
	h.era, h.renewAt, h.keepUntil = s.era, now.add(h.lease/2), never
	if h.lease > 0 {
		s.shortestLease = min(cmp.Or(s.shortestLease, h.lease), h.lease)
	}
	return before
}

func (s *holds) drop(h *hold, state holdState) {
	if h.isHeld() {
		h.state = state
		h.endIsolation()
		s.byOffset.remove(h.offset)
		if s.onDrop != nil {
			s.onDrop(h)
		}
	}
}

// each visits what is held from first to last, in no order; visit may drop it.
func (s *holds) each(first, last uint64, visit func(*hold)) {
	s.byOffset.each(max(first, s.lowest), last, visit)
}

// settledBelow drops what the server's mark has passed.
func (s *holds) settledBelow(mark uint64) {
	if mark > s.lowest {
		s.each(0, mark-1, func(h *hold) { s.drop(h, holdAccepted) })
		s.lowest = mark
	}
}

// revoke drops what the server has taken back.
func (s *holds) revoke(revoked *pb.Revoked) {
	s.era++
	for _, r := range revoked.Ranges {
		s.each(r.First, r.Last, func(h *hold) {
			if h.handle == string(revoked.Handle) {
				s.drop(h, holdLost)
			}
		})
	}
}

func byOffset(a, b *hold) int { return cmp.Compare(a.offset, b.offset) }

// claims presents what is held, as far as it fits: what the application has seen first, and the lowest first. The rest comes again.
func (s *holds) claims(bytesMax int) (claims []*pb.Claim) {
	held := make([]*hold, 0, s.byOffset.count)
	s.each(0, math.MaxUint64, func(h *hold) { held = append(held, h) })
	slices.SortFunc(held, func(a, b *hold) int {
		return cmp.Or(cmp.Compare(a.state, b.state), byOffset(a, b))
	})
	open := map[string]*pb.Claim{}
	for _, h := range held {
		claim := open[h.handle]
		if claim != nil && extendLast(claim.Ranges, h.offset) {
			continue
		}
		begins := claim == nil || len(claim.Ranges) == rangesMax
		r := &pb.OffsetRange{First: h.offset, Last: h.offset}
		if bytesMax -= proto.Size(r) + 3; begins {
			bytesMax -= len(h.handle) + 8
		}
		if bytesMax < 0 || (begins && len(claims) == claimsMax) {
			break
		}
		if begins {
			claim = &pb.Claim{Handle: []byte(h.handle)}
			open[h.handle], claims = claim, append(claims, claim)
		}
		claim.Ranges = append(claim.Ranges, r)
	}
	return claims
}

// extendLast reports whether the last range has the offset now: it had, or has grown by it.
func extendLast(ranges []*pb.OffsetRange, offset uint64) bool {
	if n := len(ranges); n > 0 && offset-ranges[n-1].Last <= 1 {
		ranges[n-1].Last = offset
		return true
	}
	return false
}

// regrant keeps what a new stream grants, under its new handles and with leases that begin again, at the subscription's present
// length. It reports whether all of that was held.
func (s *holds) regrant(granted []*pb.Claim, mark uint64, lease time.Duration, now instant) bool {
	s.settledBelow(mark)
	lease = cmp.Or(lease, longest)
	s.shortestLease = min(s.shortestLease, lease)
	kept := make(map[uint64]*hold, s.byOffset.count)
	for _, claim := range granted {
		handle := string(claim.Handle)
		for _, r := range claim.Ranges {
			first, found := max(r.First, mark), uint64(0)
			s.each(first, r.Last, func(h *hold) {
				h.lease = min(h.lease, lease)
				h.handle, h.renewAt, kept[h.offset] = handle, now.add(h.lease/2), h
				found++
			})
			if r.Last < r.First || (first <= r.Last && (found == 0 || found-1 != r.Last-first)) {
				return false
			}
		}
	}
	s.each(0, math.MaxUint64, func(h *hold) {
		if kept[h.offset] == nil {
			s.drop(h, holdDenied)
			s.era++
		}
	})
	for _, h := range kept {
		h.era = s.era
	}
	return true
}

// tick is how often leases are looked at; 0 while there is none.
func (s *holds) tick() time.Duration {
	if s.byOffset.count == 0 || s.shortestLease == 0 {
		return 0
	}
	return min(max(s.shortestLease/8, 10*time.Millisecond), 5*time.Second)
}

// renewable is what should be extended now; what comes due before the next tick goes along.
func (s *holds) renewable(now instant) (due []*hold) {
	soon := now.add(s.tick())
	s.each(0, math.MaxUint64, func(h *hold) {
		ending := h.end != nil && h.end.sent
		if h.lease > 0 && h.renewAt <= soon && now < h.keepUntil && h.extending == 0 && !ending {
			due = append(due, h)
		}
	})
	slices.SortFunc(due, byOffset)
	return due
}
