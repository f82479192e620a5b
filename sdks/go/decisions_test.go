package geminga

import (
	"bytes"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "geminga.io/sdks/go/gemingav1"
)

// seeds runs a property with many seeds; one that fails is named.
func seeds(t *testing.T, property func(r *rand.Rand) error) {
	for seed := range uint64(300) {
		if err := property(rand.New(rand.NewPCG(seed, 0))); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func TestKeysLieWhereKafkasJavaClientPutsThem(t *testing.T) {
	vectors, err := os.ReadFile("../../proto/kafka_hash_vectors.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(vectors)) {
		key, want, is := strings.Cut(strings.TrimSuffix(line, "\n"), "\t")
		if got := fmt.Sprintf("%08x\t%d", murmur2([]byte(key)), kafkaSegment([]byte(key), 7)); is && got != want {
			t.Errorf("%q has %q, not %q", key, got, want)
		}
	}
}

func TestKeysHashAsTheVectorsSay(t *testing.T) {
	vectors, err := os.ReadFile("../../proto/key_hash_vectors.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(vectors)) {
		if key, hash, is := strings.Cut(strings.TrimSuffix(line, "\n"), "\t"); is && fmt.Sprintf("%08x", KeyHash([]byte(key))) != hash {
			t.Errorf("%q has %08x, not %s", key, KeyHash([]byte(key)), hash)
		}
	}
}

func TestOnlyStreamNumbersAndAWarningReadTheWallClock(t *testing.T) {
	files, _ := filepath.Glob("*.go")
	var readers []string
	for _, name := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(node ast.Node) bool {
			if s, is := node.(*ast.SelectorExpr); is && slices.Contains([]string{"Now", "WithDeadline"}, s.Sel.Name) {
				readers = append(readers, name)
			}
			return true
		})
	}
	// clock.go reads it once, for the monotonic reading that comes with it. In warnings.go it decides only a line of the log.
	if !slices.Equal(readers, []string{"clock.go", "numbers.go", "warnings.go"}) || !strings.Contains(origin.String(), " m=") {
		t.Errorf("the wall clock is read in %v, and the origin is %v", readers, origin)
	}
}

func TestAnUnknownReasonKeepsItsTextAndIsTreatedByItsCode(t *testing.T) {
	for code, retry := range map[codes.Code]Retry{
		codes.FailedPrecondition: RetryNever, codes.ResourceExhausted: RetrySafe, codes.Unavailable: RetrySafe, codes.Internal: RetrySameSequence,
	} {
		s, _ := status.New(code, "a\x1bb").WithDetails(&errdetails.ErrorInfo{Domain: "geminga.io", Reason: "NEW", Metadata: map[string]string{"k": "v"}})
		err := fmt.Errorf("wrapped: %w", fromStatus(s.Err()))
		var failed *Error
		if !errors.Is(err, Reason("NEW")) || !errors.Is(err, ErrRefused) || errors.Is(err, ReasonBusy) || errors.Is(err, ErrUnavailable) ||
			!errors.As(err, &failed) || failed.Retry != retry || failed.Details["k"] != "v" || failed.Message != `a\x1bb` {
			t.Errorf("%v: %+v", code, failed)
		}
	}
	if refusalInStream("NEW", "", true).Retry != RetrySafe || refusalInStream("NEW", "", false).Retry != RetryNever {
		t.Error("retry_safe is not heeded")
	}
}

func randomMessage(r *rand.Rand) *Message {
	some := func(most int) []byte {
		if r.IntN(4) == 0 {
			return nil
		}
		return bytes.Repeat([]byte{byte(r.IntN(256))}, r.IntN(most))
	}
	m := &Message{Key: some(4), Value: some(300)}
	for range r.IntN(3) {
		m.Headers = append(m.Headers, Header{fmt.Sprint(r.IntN(2)), some(3)})
	}
	if r.IntN(4) == 0 {
		m.EventTime, m.DeliverAt = time.UnixMilli(r.Int64N(1<<50)), time.UnixMilli(1+r.Int64N(1<<40))
	}
	return m
}

func TestBatchesKeepOrderBoundsAndAnIndexThatFitsTheGeneratedDecoder(t *testing.T) {
	seeds(t, func(r *rand.Rand) error {
		g := batcher{bytesMax: 1 + r.IntN(1000), messagesMax: 1 + r.IntN(8), linger: 5, spread: 20, serverLevel: r.Uint32N(3)}
		var sent []*Message
		var cut []*batch
		for now := instant(1); now < 200; now += instant(r.IntN(4)) {
			m := randomMessage(r)
			g.add(m, entry{size: recordLen(m), hash: uint32(len(sent)), deadline: now + 100, cost: int64(recordLen(m))}, now)
			sent = append(sent, m)
			for b := g.cut(now, r.IntN(9) == 0); b != nil; b = g.cut(now, false) {
				cut = append(cut, b)
			}
			if g.open != nil && now.since(g.open.since) >= g.linger {
				return errors.New("a batch lingers too long")
			}
		}
		at := 0
		for _, b := range append(cut, g.expire(never)...) {
			var decoded pb.RecordBatch
			if err := proto.Unmarshal(b.payload, &decoded); err != nil || len(decoded.Records) != b.count() || int(b.cost) != len(b.payload) {
				return fmt.Errorf("the payload does not fit its count or size: %v", err)
			}
			if b.count() > g.messagesMax || (b.count() > 1 && (len(b.payload) > g.bytesMax || b.needsLevel2)) {
				return errors.New("a batch has too much")
			}
			for i, record := range decoded.Records {
				m := sent[at]
				hasKey, delayed := len(b.index.HasKey) > 0 && b.index.HasKey[i], len(b.index.DeliverAtMs) > 0 && b.index.DeliverAtMs[i] > 0
				if b.index.KeyHash[i] != uint32(at) || !bytes.Equal(record.Value, m.Value) || (record.Value == nil) != (m.Value == nil) ||
					hasKey != (m.Key != nil) || delayed == m.DeliverAt.IsZero() || len(record.Headers)+len(record.MoreHeaders) != len(m.Headers) {
					return fmt.Errorf("message %d has changed", at)
				}
				at++
			}
		}
		if at != len(sent) {
			return errors.New("messages are lost")
		}
		return nil
	})
}

func TestAPayloadIsDecodedToItsDeclaredSizeOrNotAtAll(t *testing.T) {
	seeds(t, func(r *rand.Rand) error {
		plain := appendRecord(appendRecord(nil, randomMessage(r)), &Message{Value: make([]byte, r.IntN(200_000))})
		codec, payload := compress(plain, Compression(r.IntN(3)))
		if got, err := decompress(codec, uint32(len(plain)), payload); err != nil || !bytes.Equal(got, plain) {
			return fmt.Errorf("%v does not come back: %v", codec, err)
		}
		for _, declared := range []int{0, len(plain) - 1, len(plain) + 1, batchBytesMax + 1} {
			if _, err := decompress(codec, uint32(declared), payload); err == nil {
				return fmt.Errorf("%v of %d bytes passes for %d", codec, len(plain), declared)
			}
		}
		payload[r.IntN(min(len(payload), 30))] = byte(r.IntN(256))
		d := &pb.Delivery{Format: 1, Count: 2, Codec: codec, UncompressedSize: uint32(len(plain)), Payload: payload, Deliver: []*pb.OffsetRange{{Last: 1}}}
		if messages, damaged, _ := readAll(d, 0); len(messages) < 2 && len(damaged) == 0 {
			return errors.New("a message is neither read nor named")
		}
		return nil
	})
}

func TestTheChainStoresOnceAndInOrderAndCallsNothingUnsentThatIsStored(t *testing.T) {
	seeds(t, func(r *rand.Rand) error {
		type frame struct{ prev, hi uint64 }
		type reply struct {
			hi, pushed       uint64
			refused, forGood bool
		}
		var (
			c                chain
			frames           []frame
			replies          []reply
			pushed           uint64
			log              []uint64
			all              []*batch
			reported, unsure = map[*batch]bool{}, map[*batch]bool{}
		)
		for now := instant(0); now < 400 || len(c.batches) > 0; now++ {
			if now > 100_000 {
				return errors.New("the chain is stuck")
			}
			calm := now >= 400
			switch step := r.IntN(20); {
			case step < 3 && !calm:
				b := &batch{index: &pb.RecordIndex{KeyHash: make([]uint32, 1+r.IntN(3))}, deadline: now + 60}
				c.push(b)
				all = append(all, b)
			case step < 9:
				if b, prev := c.send(); b != nil {
					frames = append(frames, frame{prev, b.hi})
				}
			case step < 13 && len(frames) > 0:
				f := frames[0]
				answer := reply{hi: f.hi, pushed: pushed, refused: f.prev != pushed}
				if frames = frames[1:]; !answer.refused && !calm && r.IntN(5) == 0 {
					answer.refused, answer.forGood = true, r.IntN(3) == 0
				} else if !answer.refused {
					pushed, log = f.hi, append(log, f.hi)
				}
				replies = append(replies, answer)
			case step < 18 && len(replies) > 0:
				if a := replies[0]; a.refused {
					c.refuse(a.hi, a.pushed, a.forGood)
				} else {
					reported[c.stored(a.hi)] = true
				}
				replies = replies[1:]
			case step == 18 && !calm:
				frames, replies = nil, nil
				for _, b := range c.opened(pushed) {
					reported[b] = true
				}
			case !calm:
				for _, b := range c.expire(now) {
					unsure[b] = b.uncertain
				}
			}
		}
		if !slices.IsSorted(log) || len(slices.Compact(slices.Clone(log))) != len(log) {
			return fmt.Errorf("the log is %v", log)
		}
		for _, b := range all {
			if slices.Contains(log, b.hi) != reported[b] && !unsure[b] {
				return fmt.Errorf("batch %d: reported as stored is %v, the log is %v", b.hi, reported[b], log)
			}
		}
		return nil
	})
}

func TestTheWayRelaysExactlyAfterAnOwnerThatCannotBeReached(t *testing.T) {
	seeds(t, func(r *rand.Rand) error {
		var w way
		owners := []string{"", "a:1", "b:1"}
		unreached, named := false, ""
		for range 50 {
			known := owners[r.IntN(3)]
			owner, route := w.next(known)
			if (route == pb.Route_ROUTE_RELAY) != unreached || (unreached && owner != "") || (named != "" && owner != named) ||
				(!unreached && named == "" && owner != known) {
				return fmt.Errorf("goes to %q by %v", owner, route)
			}
			if w.layoutChanged("c:1", 5) != (w.lostAt() != never) {
				return errors.New("doubt has no end")
			}
			w.heard()
			err := failure(ErrUnavailable, "")
			if named, unreached = owners[r.IntN(3)], owner != ""; named != "" {
				err, unreached = refusal(ReasonNotOwner, ""), false
				err.Details = map[string]string{"owner_address": named}
			}
			if w.broken(err) {
				return errors.New("a server that was heard is still in doubt")
			}
		}
		return nil
	})
}

func TestAProcessThatWasFrozenAsksBeforeItGivesItsServerUp(t *testing.T) {
	for _, level := range []uint32{1, 2} {
		h, thaw := newHeartbeat(time.Second, level, 0), instant(time.Hour)
		if h.giveUpAt() != never || h.pingAt() > instant(time.Second) {
			t.Errorf("level %d: gives up without asking, or breaks its promise", level)
		}
		if h.pinged(thaw); h.giveUpAt() <= thaw || h.giveUpAt() == never {
			t.Errorf("level %d: the server has no time to answer, or for ever", level)
		}
	}
}

func TestTheHeartbeatsOfWorkersAreDueTogetherAndWithinASecond(t *testing.T) {
	for saidMs, dueMs := range map[time.Duration]time.Duration{10_000: 10_750, 10_100: 10_750, 10_249: 10_750, 10_250: 11_000} {
		h := newHeartbeat(workHeartbeat, 2, instant(saidMs*time.Millisecond))
		if h.align(); h.pingAt() != instant(dueMs*time.Millisecond) {
			t.Errorf("after a frame at %d ms, the next is due at %d ns", saidMs, h.pingAt())
		}
	}
}

func TestOnlyTheDefaultWindowOfSharedWorkFollowsTheRateWithinItsBounds(t *testing.T) {
	after := func(w window, halves, seconds int) window {
		for range halves {
			w = w.afterHalf(time.Duration(seconds) * time.Second)
		}
		return w
	}
	fast := after(newWindow(0, 0).atOpen(true), 20, 0)
	got := [...]uint64{
		fast.messages, after(fast, 20, 2).messages, after(fast, 1, 5).messages, after(fast, 20, 5).messages,
		after(newWindow(0, 0).atOpen(false), 20, 5).messages, after(newWindow(100, 0).atOpen(true), 20, 0).messages,
	}
	if got != [...]uint64{20_000, 20_000, 10_000, 16, 20_000, 100} {
		t.Errorf("got %v", got)
	}
}

func TestKeysLieWherePulsarsJavaClientPutsThem(t *testing.T) {
	hashes := map[string]uint32{"hello": 99162322, "polygenelubricants": 0, "\U0001F600": 0xd83d*31 + 0xde00, "\xff\x01": 0xff*31 + 1}
	for key, hash := range hashes {
		if got := pulsarSegment([]byte(key), 1009); got != hash%1009 {
			t.Errorf("%q is in segment %d, want %d", key, got, hash%1009)
		}
	}
}
