package main

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A flow is one idempotent producer that sends the values 0, 1, 2, ... under 16 keys, until it is paused.
type flow struct {
	client *kgo.Client
	next   int
	paused chan struct{}
	ended  chan struct{}

	mutex   sync.Mutex
	stored  []record
	failure error
}

// startFlow begins, or goes on after a pause.
func (d *driver) startFlow(ctx context.Context, o order) error {
	if d.flow == nil {
		// Without the last option the library would answer a broken sequence with a new epoch, and hide it.
		client, err := d.client(
			kgo.DefaultProduceTopic(o.Topic), kgo.ProducerLinger(0), kgo.MaxBufferedRecords(200), kgo.StopProducerOnDataLossDetected())
		if err != nil {
			return err
		}
		d.flow = &flow{client: client}
	}
	d.flow.paused, d.flow.ended = make(chan struct{}), make(chan struct{})
	go d.flow.send(ctx)
	return nil
}

func (f *flow) send(ctx context.Context) {
	defer close(f.ended)
	// Often enough that a batch is on its way whenever a broker ends.
	ticker := time.NewTicker(4 * time.Millisecond)
	defer ticker.Stop()
	for ; ; f.next++ {
		select {
		case <-f.paused:
			return
		case <-ticker.C:
			f.client.Produce(ctx, kgo.KeyStringRecord(fmt.Sprintf("k-%d", f.next%16), strconv.Itoa(f.next)), f.answered)
		}
	}
}

func (f *flow) answered(r *kgo.Record, err error) {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	if err == nil {
		f.stored = append(f.stored, recordOf(r))
	} else if f.failure == nil {
		f.failure = fmt.Errorf("record %s: %w", r.Value, err)
	}
}

func (f *flow) acknowledged() (int, error) {
	f.mutex.Lock()
	defer f.mutex.Unlock()
	return len(f.stored), f.failure
}

// pause waits for every answer, and returns all that was acknowledged since the beginning.
func (f *flow) pause(ctx context.Context) ([]record, error) {
	close(f.paused)
	<-f.ended
	if err := f.client.Flush(ctx); err != nil {
		return nil, err
	}
	f.mutex.Lock()
	defer f.mutex.Unlock()
	return f.stored, f.failure
}
