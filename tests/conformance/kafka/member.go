package main

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A member of a group, with connections of its own. It reads in the background.
type member struct {
	client *kgo.Client
	stop   context.CancelFunc
	ended  chan struct{}

	mutex sync.Mutex
	seen  seen
}

type seen struct {
	Partitions []int32 `json:"partitions"`
	// Both since the last report.
	Records []record `json:"records"`
	Errors  []string `json:"errors"`
}

func (d *driver) join(ctx context.Context, o order) error {
	m := &member{ended: make(chan struct{}), seen: seen{[]int32{}, []record{}, []string{}}}
	gained := func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
		m.note(func(s *seen) { s.Partitions = append(s.Partitions, topics[o.Topic]...) })
	}
	lost := func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
		isLost := func(partition int32) bool { return slices.Contains(topics[o.Topic], partition) }
		m.note(func(s *seen) { s.Partitions = slices.DeleteFunc(s.Partitions, isLost) })
	}
	options := []kgo.Opt{
		kgo.ClientID(o.Member),
		kgo.ConsumerGroup(o.Group),
		kgo.ConsumeTopics(o.Topic),
		kgo.DisableAutoCommit(),
		kgo.HeartbeatInterval(200 * time.Millisecond),
		kgo.SessionTimeout(30 * time.Second),
		kgo.RebalanceTimeout(30 * time.Second),
		kgo.OnPartitionsAssigned(gained),
		kgo.OnPartitionsRevoked(lost),
		kgo.OnPartitionsLost(lost),
		// The library gives up its partitions when a heartbeat runs out of retries.
		kgo.RequestRetries(1000),
		kgo.Dialer(dialWithoutRefusals),
	}
	if o.KIP848 {
		options = append(options, kgo.ServerSideBalancer())
	}
	var err error
	if m.client, err = d.client(options...); err != nil {
		return err
	}
	ctx, m.stop = context.WithCancel(ctx)
	d.members[o.Member] = m
	go m.consume(ctx, o.Commits)
	return nil
}

// dialWithoutRefusals reports a refused connection as one that timed out, which the library retries. It rejoins its group if two
// lookups of the coordinator in a row are refused, and it may send both to one dead broker: as a seed, and as a listed broker.
func dialWithoutRefusals(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if errors.Is(err, syscall.ECONNREFUSED) {
		return nil, &net.OpError{Op: "dial", Net: network, Err: os.NewSyscallError("connect", syscall.ETIMEDOUT)}
	}
	return conn, err
}

// consume notes each record before it is committed. A commit that fails is tried again after the next poll, even an empty one.
func (m *member) consume(ctx context.Context, commits bool) {
	defer close(m.ended)
	failed := func(err error) {
		if err != nil && !errors.Is(err, context.DeadlineExceeded) {
			m.note(func(s *seen) { s.Errors = append(s.Errors, err.Error()) })
		}
	}
	for ctx.Err() == nil {
		briefly, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
		fetches := m.client.PollFetches(briefly)
		cancel()
		fetches.EachError(func(_ string, _ int32, err error) { failed(err) })
		fetches.EachRecord(func(r *kgo.Record) {
			m.note(func(s *seen) { s.Records = append(s.Records, recordOf(r)) })
		})
		if commits {
			failed(m.client.CommitUncommittedOffsets(ctx))
		}
	}
}

func (m *member) note(change func(*seen)) {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	change(&m.seen)
}

func (m *member) report() (report seen) {
	m.note(func(s *seen) { report, *s = *s, seen{slices.Clone(s.Partitions), []record{}, []string{}} })
	return report
}

// commit says that the group goes on at this offset.
func (m *member) commit(ctx context.Context, o order) error {
	last := &kgo.Record{Topic: o.Topic, Partition: o.Partition, Offset: o.Offset - 1, LeaderEpoch: -1}
	return m.client.CommitRecords(ctx, last)
}

func (m *member) leave(ctx context.Context) error {
	defer m.client.Close()
	m.stop()
	<-m.ended
	return m.client.LeaveGroupContext(ctx)
}
