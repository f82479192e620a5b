package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A value begins with the time at which it was due.
const stampBytes = 8

func dueTime(value []byte) time.Time { return time.Unix(0, int64(binary.LittleEndian.Uint64(value))) }

// traffic has the producer and the consumer groups of a load. A later run may use the same topic and groups.
type traffic struct {
	load
	fail      context.CancelCauseFunc
	began     time.Time
	producer  *kgo.Client
	consumers []*kgo.Client
	noise     *rand.ChaCha8
	sent      int
	// The deliveries that have not happened yet, and a signal that they were none.
	owed  atomic.Int64
	paid  chan struct{}
	mutex sync.Mutex
	// The times until deliveries; and in a load with zones, until receipts.
	delays, receipts []time.Duration
}

func newTraffic(l load, fail context.CancelCauseFunc) *traffic {
	return &traffic{load: l, fail: fail, began: time.Now(), noise: rand.NewChaCha8([32]byte{}), paid: make(chan struct{}, 1)}
}

// connect waits for a fetch as long as Kafka's Java client does.
func (t *traffic) connect(options ...kgo.Opt) (*kgo.Client, error) {
	common := []kgo.Opt{kgo.SeedBrokers(t.address), kgo.FetchMaxWait(time.Second / 2), kgo.MetadataMinAge(time.Second / 4)}
	return kgo.NewClient(append(common, options...)...)
}

func (t *traffic) connectProducer(zone int, flushing kgo.Opt) (*kgo.Client, error) {
	return t.connect(append(t.inZone(zone), flushing, kgo.DefaultProduceTopic(t.topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MaxBufferedRecords(10_000_000), kgo.UnknownTopicRetries(1000))...)
}

// open returns when every partition has taken a message, and every group has committed it.
func (t *traffic) open(ctx context.Context, flushing kgo.Opt) (err error) {
	t.producer, err = t.connectProducer(0, flushing)
	if err != nil {
		return err
	}
	request := kmsg.NewPtrCreateTopicsRequest()
	request.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: t.topic, NumPartitions: int32(t.partitions), ReplicationFactor: -1}}
	reply, err := request.RequestWith(ctx, t.producer)
	if err == nil {
		err = kerr.ErrorForCode(reply.Topics[0].ErrorCode)
	}
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return err
	}
	if _, err := t.produceToAll(ctx, 1); err != nil {
		return err
	}
	for group := range t.groups {
		options := []kgo.Opt{kgo.Rack(t.zone), kgo.ConsumeTopics(t.topic), kgo.ConsumerGroup(fmt.Sprintf("%s-%d", t.topic, group))}
		if !t.commits {
			options = append(options, kgo.DisableAutoCommit())
		}
		consumer, err := t.connect(append(options, t.inZone(group)...)...)
		if err != nil {
			return err
		}
		t.consumers = append(t.consumers, consumer)
		go t.receive(ctx, consumer)
	}
	if err := t.finish(ctx); err != nil {
		return err
	}
	return t.commitAll(ctx)
}

func (t *traffic) receive(ctx context.Context, consumer *kgo.Client) {
	var delays []time.Duration
	for {
		// The client recovers from the errors of a new topic by itself. Any other one ends the run by its timeout.
		fetches := consumer.PollFetches(ctx)
		if fetches.IsClientClosed() || ctx.Err() != nil {
			return
		}
		now := time.Now()
		delays = delays[:0]
		for record := range fetches.RecordsAll() {
			if due := dueTime(record.Value); due.After(t.began) {
				delays = append(delays, now.Sub(due))
			}
		}
		t.noteDelays(delays...)
		t.noteDeliveries(len(delays))
	}
}

func (t *traffic) noteDeliveries(count int) {
	if t.owed.Add(-int64(count)) <= 0 {
		select {
		case t.paid <- struct{}{}:
		default:
		}
	}
}

func (t *traffic) send(ctx context.Context, record *kgo.Record, due time.Time) {
	t.sendBy(ctx, t.producer, record, due)
}

func (t *traffic) sendBy(ctx context.Context, producer *kgo.Client, record *kgo.Record, due time.Time) {
	record.Value = make([]byte, t.size)
	t.noise.Read(record.Value) // objects in tiered storage are compressed
	binary.LittleEndian.PutUint64(record.Value, uint64(due.UnixNano()))
	t.owed.Add(int64(t.groups))
	producer.Produce(ctx, record, func(_ *kgo.Record, err error) {
		if err != nil {
			t.fail(err)
		} else if t.zones > 0 {
			t.noteReceipt(due)
		}
	})
}

// sendNext places a new key by its CRC-32, as librdkafka does.
func (t *traffic) sendNext(ctx context.Context, due time.Time) {
	record := &kgo.Record{Partition: t.stickyPartition(t.sent)}
	t.sent++
	if !t.keyless {
		record.Key = fmt.Append(nil, t.sent)
		record.Partition = int32(crc32.ChecksumIEEE(record.Key) % uint32(t.partitions))
	}
	t.send(ctx, record, due)
}

// stickyPartition places messages without keys: another partition after 64 KiB, as with franz-go's default.
func (l *load) stickyPartition(sent int) int32 {
	return int32(sent * l.size / (64 << 10) % l.partitions)
}

// produceToAll stores so many messages on each partition, and returns them: the first of each partition, then the second, and so on.
func (t *traffic) produceToAll(ctx context.Context, each int) ([]*kgo.Record, error) {
	records := make([]*kgo.Record, each*t.partitions)
	for n := range records {
		records[n] = &kgo.Record{Partition: int32(n % t.partitions)}
		t.send(ctx, records[n], time.Now())
	}
	return records, t.producer.Flush(ctx)
}

// sendToAll also waits for their deliveries.
func (t *traffic) sendToAll(ctx context.Context, each int) ([]*kgo.Record, error) {
	records, err := t.produceToAll(ctx, each)
	return records, errors.Join(err, t.finish(ctx))
}

// finish waits until all messages are stored, and every group has them.
func (t *traffic) finish(ctx context.Context) error {
	if err := t.producer.Flush(ctx); err != nil {
		return err
	}
	return t.awaitDeliveries(ctx)
}

func (t *traffic) awaitDeliveries(ctx context.Context) (err error) {
	for err == nil && t.owed.Load() > 0 {
		select {
		case <-t.paid:
		case <-ctx.Done():
			err = fmt.Errorf("%d deliveries did not come", t.owed.Load())
		}
	}
	return err
}

func (t *traffic) commitAll(ctx context.Context) (err error) {
	for _, consumer := range t.consumers {
		err = errors.Join(err, consumer.CommitUncommittedOffsets(ctx))
	}
	return err
}

// leave lets the groups of the next run begin at once, and where these have ended.
func (t *traffic) leave(ctx context.Context) error {
	err := t.commitAll(ctx)
	for _, consumer := range t.consumers {
		err = errors.Join(err, consumer.LeaveGroupContext(ctx))
	}
	if err != nil || !t.deletes || t.producer == nil {
		return err
	}
	for _, consumer := range t.consumers {
		consumer.Close()
	}
	request := kmsg.NewPtrDeleteTopicsRequest()
	request.TopicNames, request.Topics = []string{t.topic}, []kmsg.DeleteTopicsRequestTopic{{Topic: &t.topic}}
	reply, err := request.RequestWith(ctx, t.producer)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(reply.Topics[0].ErrorCode)
}

func (t *traffic) noteDelays(delays ...time.Duration) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.delays = append(t.delays, delays...)
}

func (t *traffic) takeDelays() (delays []time.Duration) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	delays, t.delays = t.delays, nil
	return delays
}
