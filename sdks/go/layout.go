package geminga

import (
	"cmp"
	"context"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

// answerTimeout is the time of one attempt to hear a layout.
const answerTimeout = 15 * time.Second

// layout is one answer of the server; it never changes.
type layout struct {
	topicID, epoch uint64
	partitioner    Partitioner
	// keys and segments run parallel, in the order of the keys.
	keys     []*pb.KeyRange
	segments []uint32
	owners   map[uint32]string
	// cluster must answer at the owners' addresses.
	cluster string
	// splits has the split that created each child, and lastCuts the cut of each parent's last split.
	splits   map[uint32]*pb.Split
	lastCuts map[uint32]uint64
	// replaced is closed when there is a newer one.
	replaced chan struct{}
}

func newLayout(reply *pb.WatchReply) *layout {
	l := &layout{topicID: reply.TopicId, epoch: reply.Layout.Epoch, owners: map[uint32]string{}, replaced: make(chan struct{})}
	l.partitioner, l.splits, l.lastCuts = reply.Layout.Partitioner, map[uint32]*pb.Split{}, map[uint32]uint64{}
	byKeys := func(a, b *pb.SegmentInfo) int { return cmp.Compare(a.Keys.GetFirst(), b.Keys.GetFirst()) }
	for _, info := range slices.SortedStableFunc(slices.Values(reply.Layout.Segments), byKeys) {
		l.keys, l.segments = append(l.keys, info.Keys), append(l.segments, info.Segment)
		if split := info.Split; split != nil {
			l.splits[info.Segment], l.lastCuts[split.Parent] = split, max(l.lastCuts[split.Parent], split.Cut)
		}
	}
	l.cluster = reply.Cluster
	for _, hint := range reply.Owners {
		l.owners[hint.Segment] = hint.Address
	}
	return l
}

// hashRange is the hashes from first up to, and without, end. The zero value is empty.
type hashRange struct{ first, end uint64 }

func (r hashRange) holds(hash uint32) bool { return r.first <= uint64(hash) && uint64(hash) < r.end }

// rangeOf is the hashes of the keys that a segment takes; empty under another partitioner.
func (l *layout) rangeOf(segment uint32) hashRange {
	at := slices.Index(l.segments, segment)
	if at < 0 || l.partitioner != PartitionerRanges {
		return hashRange{}
	}
	return hashRange{uint64(l.keys[at].GetFirst()), uint64(l.keys[at].GetLast()) + 1}
}

// placeOfKey is the index of the segment for a key that has this [KeyHash], or -1.
func (l *layout) placeOfKey(key []byte, hash uint32) (int, *Error) {
	switch {
	case l.partitioner == PartitionerRanges:
		return l.placeOf(hash), nil
	case l.partitioner != PartitionerKafka && l.partitioner != PartitionerPulsar:
		return -1, refusal(ReasonInvalidRequest, "the topic places keys by a partitioner of a later version: upgrade this client")
	case len(l.segments) == 0:
		return -1, nil
	case l.partitioner == PartitionerPulsar:
		return slices.Index(l.segments, pulsarSegment(key, len(l.segments))), nil
	}
	return slices.Index(l.segments, kafkaSegment(key, len(l.segments))), nil
}

// placeOf is the index of the segment that has this hash, or -1.
func (l *layout) placeOf(hash uint32) int {
	at := sort.Search(len(l.keys), func(i int) bool { return l.keys[i].GetFirst() > hash }) - 1
	if at < 0 || hash > l.keys[at].GetLast() {
		return -1
	}
	return at
}

// layoutWatch keeps the layout of a topic current.
type layoutWatch struct {
	// action and subscription say what the layout is for, so that a refusal names the grant that is missing.
	topic, action, subscription string
	current                     atomic.Pointer[layout]

	// mu guards changes of current, and older: the server's last answer, if it had a lower epoch. That broker lags, or a restore has
	// lost a change.
	mu    sync.Mutex
	older *layout
}

type watchLine = line[pb.WatchRequest, pb.WatchReply]

func (w *layoutWatch) get() *layout { return w.current.Load() }

// watchLayout reads the layout before ctx ends, and follows it for the rest of the life.
func watchLayout(ctx context.Context, l *life, topic, action, subscription string, create bool) (*layoutWatch, error) {
	w := &layoutWatch{topic: topic, action: action, subscription: subscription}
	var n *watchLine
	err := retry(ctx, func() (err *Error) {
		n, err = w.open(ctx, l, create)
		return err
	})
	if err != nil {
		return nil, err
	}
	l.helpers.Go(func() { w.keep(l, n) })
	return w, nil
}

// open returns a watch that has delivered a layout.
func (w *layoutWatch) open(ctx context.Context, l *life, create bool) (*watchLine, *Error) {
	request := &pb.WatchRequest{Topic: w.topic, CreateIfMissing: create, Action: w.action, Subscription: w.subscription, Zone: l.client.zone}
	n := startLine[pb.WatchRequest, pb.WatchReply](l, target{watch: true}, pb.Discovery_Watch_FullMethodName, request, 0)
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	for {
		select {
		case reply, more := <-n.in:
			if !more {
				return nil, cmp.Or(n.err, failure(ErrUnavailable, "the server ended the watch without an answer"))
			}
			if w.learn(reply) {
				return n, nil
			}
		case <-ctx.Done():
			if ctx.Err() == context.Canceled { // no fault of the connection
				n.cut(nil)
			} else {
				n.abandon()
			}
			return nil, failure(ErrUnavailable, "the server did not send the topic's layout in time")
		}
	}
}

// learn reports whether the reply has a layout.
func (w *layoutWatch) learn(reply *pb.WatchReply) bool {
	if reply.Layout == nil {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if before, news := w.get(), newLayout(reply); before != nil && news.epoch < before.epoch && news.topicID == before.topicID {
		w.older = news
	} else {
		w.replace(news)
	}
	return true
}

// refused adopts a layout with a lower epoch, once a server has refused a stream for the present one.
func (w *layoutWatch) refused(err *Error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.older != nil && (err.Reason == ReasonLayoutChanged || err.Reason == ReasonSegmentNotFound) {
		w.replace(w.older)
	}
}

func (w *layoutWatch) replace(news *layout) {
	w.older = nil
	if before := w.current.Swap(news); before != nil {
		close(before.replaced)
	}
}

func (w *layoutWatch) keep(l *life, n *watchLine) {
	var pauses backoff
	for {
		if n != nil {
			pauses.reset()
			for reply := range n.in {
				w.learn(reply)
			}
		}
		if !sleep(l.ctx, pauses.pause(0)) {
			return
		}
		n, _ = w.open(l.ctx, l, false) // streams tell the application what is wrong with the topic
	}
}
