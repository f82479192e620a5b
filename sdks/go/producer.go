package geminga

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// messageOverhead is what a message costs the producer's memory beyond its own bytes.
const messageOverhead = 256

// Access says whether other producers may publish to a segment once this producer has sent to it.
type Access int

const (
	// AccessShared: anybody.
	AccessShared Access = iota
	// AccessExclusive: nobody. It is refused while another producer is there, and others are while it is.
	AccessExclusive
	// AccessExclusiveWithFencing: nobody, and those that are there are fenced. It needs a name.
	AccessExclusiveWithFencing
)

// ProducerOptions are the settings of a [Producer].
type ProducerOptions struct {
	// Name makes sequences go on where the last producer of this name stopped. Of two at once, the one that began later goes on, and
	// the other fails with [ReasonProducerFenced]. Default: the server names a session.
	Name        string
	Compression Compression
	// BatchBytesMax is when a batch is full; a larger message goes alone. Default 64 KiB, at most 5 MiB.
	BatchBytesMax int
	// BatchMessagesMax is when a batch is full. Default 4,096, at most 65,536.
	BatchMessagesMax int
	// Linger is how long a message may wait for others while batches are in flight. Default 1 ms, at most a minute; or [None].
	Linger time.Duration
	// MemoryBytes is what all messages without an answer may hold; beyond it a send waits. Default 64 MiB.
	MemoryBytes int
	// MessageTimeout is the time from a send to its answer, after which it fails. Default 2 minutes.
	MessageTimeout time.Duration
	Access         Access
	// TopicMustExist refuses a missing topic, also where its namespace would create it.
	TopicMustExist bool
	// Route chooses one of the segments, in place of the key's hash. It gets them in the order of their ranges, and is called by the
	// goroutine that sends. Its messages are not routed again after a split.
	Route func(m Message, segments []uint32) uint32
}

// Producer publishes to one topic. Messages with the same key are stored once, in the order in which they were queued, also
// across a split.
type Producer struct {
	life     *life
	options  ProducerOptions
	batching batching
	watch    *layoutWatch
	memory   *memory
	sends    *operation
	numbers  *numbers
	// taking ends when it is closed.
	taking     context.Context
	stopTaking context.CancelFunc
	streams    sync.WaitGroup

	// mu guards what follows, and all lanes.
	mu     sync.Mutex
	router router
	lanes  map[uint32]*lane
	closed bool
	// lagging is a cache. reroutes counts the times that messages have changed their lanes.
	lagging  lagging
	reroutes uint64
}

// lane is what senders share with the goroutine of one segment. They encode into its batcher, so a message costs no hand-over.
type lane struct {
	segment uint32
	// routedBy is the last layout in which the segment had these keys; they are empty unless hash ranges choose the segment. Only
	// the lane's goroutine changes them.
	routedBy *layout
	keys     hashRange
	// hasWork: some of its messages may have no answer.
	hasWork bool
	batcher batcher
	flushes []flush
	// fenced is why nothing can be sent any more.
	fenced *Error
	// trouble is the goroutine's, for senders that wait for memory in vain.
	trouble *Error
	wake    signal
}

// flush is done when the batches below a number are answered.
type flush struct {
	below uint64
	done  chan struct{}
}

// Producer opens a producer on tenant/namespace/topic, or of a bare topic in public/default. It reads the topic's layout; a segment's
// stream is opened with its first message. ctx limits only the opening.
func (c *Client) Producer(ctx context.Context, topic string, options *ProducerOptions) (*Producer, error) {
	o := orZero(options)
	topic, err := fullTopic(topic)
	if err == nil {
		err = o.check()
	}
	if err != nil {
		return nil, err
	}
	o.MemoryBytes = positiveOr(o.MemoryBytes, 64<<20)
	o.MessageTimeout = positiveOr(o.MessageTimeout, 2*time.Minute)
	p := &Producer{options: o, memory: newMemory(o.MemoryBytes), numbers: newNumbers(o.Name != ""), lanes: map[uint32]*lane{}}
	p.sends = c.metrics.send(topic)
	p.batching = batching{
		bytesMax:    min(positiveOr(o.BatchBytesMax, 64<<10), MessageBytesMax),
		messagesMax: min(positiveOr(o.BatchMessagesMax, 4096), 65536),
		linger:      min(durationOr(o.Linger, time.Millisecond), time.Minute),
		spread:      o.MessageTimeout / 8,
	}
	p.router = router{bytesMax: p.batching.bytesMax, timeMax: max(p.batching.linger, 10*time.Millisecond), turn: rand.Uint()}
	err = c.open(ctx, func(ctx context.Context, l *life) (err error) {
		if p.watch, err = watchLayout(ctx, l, topic, "publish", "", !o.TopicMustExist); err != nil {
			return err
		}
		p.life, l.stop, l.unobserved = l, p.stop, new(unobserved)
		p.taking, p.stopTaking = context.WithCancel(l.ctx)
		unobserve := c.metrics.observe(topic, p.memory)
		l.drain = func() error { p.streams.Wait(); unobserve(); return nil }
		return nil
	})
	if err != nil {
		return nil, err
	}
	return p, nil
}

func (o *ProducerOptions) check() error {
	switch {
	case o.Compression < Uncompressed || o.Compression > Zstd:
		return refusal(ReasonInvalidRequest, "%d is not a valid compression", o.Compression)
	case o.Access < AccessShared || o.Access > AccessExclusiveWithFencing:
		return refusal(ReasonInvalidRequest, "%d is not a valid access mode", o.Access)
	case o.Name != "":
		return checkName("producer", o.Name)
	case o.Access == AccessExclusiveWithFencing:
		return refusal(ReasonInvalidRequest, "exclusive access with fencing needs a producer name")
	}
	return nil
}

// Topic is the full name of its topic.
func (p *Producer) Topic() string { return p.watch.topic }

// Send publishes a message and waits for its receipt. If ctx ends first the error is [ErrNotSent] if the message was not queued, and
// otherwise [ErrIndeterminate]: the message is still sent.
func (p *Producer) Send(ctx context.Context, m Message) (Receipt, error) {
	pending, err := p.take(ctx, &m, nil, nil)
	if err != nil {
		return Receipt{}, err
	}
	return pending.Wait(ctx)
}

// SendAsync queues a message, and waits only while the producer's memory is full. The message is copied: its bytes may be reused at
// once. After an error the message is not queued.
func (p *Producer) SendAsync(ctx context.Context, m Message) (Pending, error) {
	return p.take(ctx, &m, nil, nil)
}

// SendExpecting is Send, but the message is stored only if it gets this offset in its segment; else the error is
// [ReasonUnexpectedOffset].
func (p *Producer) SendExpecting(ctx context.Context, m Message, offset uint64) (Receipt, error) {
	pending, err := p.take(ctx, &m, &offset, nil)
	if err != nil {
		return Receipt{}, err
	}
	return pending.Wait(ctx)
}

func (p *Producer) take(ctx context.Context, m *Message, expected *uint64, txn *Transaction) (Pending, error) {
	pending, err := p.queue(ctx, m, expected, txn)
	if err != nil {
		p.sends.count(1, asError(err).errorType())
	}
	return pending, err
}

func (p *Producer) queue(ctx context.Context, m *Message, expected *uint64, txn *Transaction) (Pending, error) {
	if err := ctx.Err(); err != nil {
		return Pending{}, interrupted(ErrNotSent, err, "the message was not taken")
	}
	now := monotonic()
	e := entry{deadline: now.add(p.options.MessageTimeout), traceparent: putTrace(ctx, m), expected: expected, txn: txn}
	e.size = recordLen(m)
	if err := checkMessage(m, e.size); err != nil {
		return Pending{}, err
	}
	layout, place := p.watch.get(), -1
	if m.Key != nil {
		e.hash = KeyHash(m.Key)
	}
	if p.options.Route != nil {
		place = slices.Index(layout.segments, p.options.Route(*m, slices.Clone(layout.segments)))
	}
	e.cost = int64(min(e.size+messageOverhead, p.options.MemoryBytes)) // one that is larger than the memory goes alone
	if !p.memory.tryAcquire(e.cost) {
		if err := p.awaitMemory(ctx, e.cost); err != nil {
			return Pending{}, err
		}
		now = monotonic()
	}
	pending, err := p.add(m, e, layout, place, now)
	if err != nil {
		p.memory.release(e.cost)
	}
	return pending, err.plain()
}

func (p *Producer) awaitMemory(ctx context.Context, cost int64) *Error {
	limited, cancel := context.WithTimeout(ctx, p.options.MessageTimeout)
	defer cancel()
	defer context.AfterFunc(p.taking, cancel)()
	switch {
	case p.memory.acquire(limited, cost):
		return nil
	case ctx.Err() != nil:
		return interrupted(ErrNotSent, ctx.Err(), "the producer's memory is full")
	case p.taking.Err() != nil:
		return closedError("producer")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	var trouble *Error
	for _, l := range p.lanes {
		trouble = lastCause(trouble, l.trouble)
	}
	return failure(ErrNotSent, "the producer's memory was full for %v%s", p.options.MessageTimeout, trouble.because())
}

func (p *Producer) add(m *Message, e entry, layout *layout, place int, now instant) (Pending, *Error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return Pending{}, closedError("producer")
	}
	var l *lane
	if p.options.Route == nil {
		layout = p.watch.get() // under the lock, so that no lane has a newer one
		if m.Key == nil {
			place = p.router.sticky(layout, e.size, now)
		} else {
			var unknown *Error
			if place, unknown = layout.placeOfKey(m.Key, e.hash); unknown != nil {
				return Pending{}, unknown
			}
			l = p.holder(layout, e.hash)
		}
	}
	if place < 0 {
		return Pending{}, refusal(ReasonSegmentNotFound, "no segment of the topic accepts this message")
	}
	if m.Key == nil {
		e.hash = layout.keys[place].GetFirst()
	}
	if l == nil {
		l = p.laneAt(layout, layout.segments[place])
	}
	if l.fenced != nil {
		return Pending{}, l.fenced
	}
	pending, news := l.batcher.add(m, e, now)
	l.hasWork = true
	if news {
		l.wake.notify()
	}
	return pending, nil
}

// laneAt is a segment's lane. Its goroutine is started for its first message.
func (p *Producer) laneAt(layout *layout, segment uint32) *lane {
	l := p.lanes[segment]
	if l == nil {
		l = &lane{segment: segment, routedBy: layout, batcher: batcher{batching: p.batching, unobserved: p.life.unobserved}, wake: newSignal()}
		if p.options.Route == nil {
			l.keys = layout.rangeOf(segment)
		}
		p.lanes[segment] = l
		p.streams.Go(newPublishing(p, l, segment).run)
	}
	return l
}

// isFinished reports whether it is closed, and no lane has a message left that it could pass on to another.
func (p *Producer) isFinished() bool {
	if !p.closed {
		return false
	}
	for _, l := range p.lanes {
		if l.hasWork {
			return false
		}
	}
	return true
}

// Flush sends open batches, and waits until every message queued so far has succeeded or failed. If sends have failed whose receipts
// nobody has awaited, it returns the first error with their count, once.
func (p *Producer) Flush(ctx context.Context) error {
	// Messages that have changed their lanes need another round.
	for waits, reroutes := p.flushLanes(); ; waits, reroutes = p.flushLanes() {
		for _, done := range waits {
			if err := await(ctx, done); err != nil {
				return interrupted(ErrIndeterminate, err, "not all messages are answered")
			}
		}
		p.mu.Lock()
		again := p.reroutes != reroutes
		p.mu.Unlock()
		if !again {
			return p.life.unobserved.report()
		}
	}
}

func (p *Producer) flushLanes() (waits []chan struct{}, reroutes uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.lanes {
		l.batcher.close()
		// Callers that give up leave nothing behind: without new batches they share one flush.
		if n := len(l.flushes); n == 0 || l.flushes[n-1].below != l.batcher.begun {
			l.flushes = append(l.flushes, flush{l.batcher.begun, make(chan struct{})})
		}
		waits = append(waits, l.flushes[len(l.flushes)-1].done)
		l.wake.notify()
	}
	return waits, p.reroutes
}

// Close stops accepting messages, waits until all are answered (at most the message timeout), and ends the streams. If ctx ends first
// closing continues, and Close may be called again. It reports failed sends as Flush does.
func (p *Producer) Close(ctx context.Context) error { return p.life.close(ctx) }

func (p *Producer) stop() {
	p.stopTaking()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.closeBatches()
}

// stopLingering sends the open batches without waiting for their linger time.
func (p *Producer) stopLingering() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closeBatches()
}

func (p *Producer) closeBatches() {
	for _, l := range p.lanes {
		l.batcher.close()
		l.wake.notify()
	}
}
