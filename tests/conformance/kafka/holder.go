package main

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kversion"
)

// A holder of a transactional id, which the test leads through its transactions step by step.
type holder struct {
	client *kgo.Client
	// Nil without an input. Otherwise each commit includes the offsets of what was polled, and an abort returns to the last ones.
	session *kgo.GroupTransactSession
}

// hold takes the member's name as the transactional id. An input is read by the group of its name.
func (d *driver) hold(o order) (err error) {
	options := d.options(
		kgo.TransactionalID(o.Member),
		kgo.TransactionTimeout(2*time.Minute),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(0),
		// The shortest timeout that the manual allows.
		kgo.RequestTimeoutOverhead(5*time.Second),
		kgo.ProduceRequestTimeout(time.Second),
		kgo.DialTimeout(time.Second),
		kgo.RequestRetries(1000),
		// The library keeps a coordinator that accepts connections and never answers, until new metadata lacks that broker.
		kgo.MetadataMaxAge(2*time.Second),
	)
	if !o.KIP890 {
		options = append(options, kgo.MaxVersions(kversion.V3_7_0()))
	}
	h := &holder{}
	if o.Input == "" {
		h.client, err = kgo.NewClient(options...)
	} else if h.session, err = kgo.NewGroupTransactSession(append(options,
		kgo.ConsumerGroup(o.Input),
		kgo.ConsumeTopics(o.Input),
		// A successor does not wait for this member's session to end.
		kgo.InstanceID(o.Member),
		kgo.RebalanceTimeout(5*time.Second),
	)...); err == nil {
		h.client = h.session.Client()
	}
	if err == nil {
		d.holder = h
	}
	return err
}

// poll returns the next few records of the input, or none after a second.
func (h *holder) poll(ctx context.Context) ([]record, error) {
	briefly, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	fetches := h.client.PollRecords(briefly, 3)
	if err := fetches.Err(); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return nil, err
	}
	polled := []record{}
	fetches.EachRecord(func(r *kgo.Record) { polled = append(polled, recordOf(r)) })
	return polled, nil
}

// send waits for each record before the next, so that a fault can fall between them.
func (h *holder) send(ctx context.Context, o order) error {
	for _, r := range o.Records {
		one := &kgo.Record{Topic: o.Topic, Partition: r.Partition, Value: r.Value}
		if err := h.client.ProduceSync(ctx, one).FirstErr(); err != nil {
			return err
		}
	}
	return nil
}

// end returns whether the transaction has committed.
func (h *holder) end(ctx context.Context, o order) (bool, error) {
	if h.session != nil {
		return h.session.End(ctx, kgo.TransactionEndTry(o.Commits))
	}
	return o.Commits, h.client.EndTransaction(ctx, kgo.TransactionEndTry(o.Commits))
}
