package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// inZone has the options of the nth client of a load with zones. Its address, 127.0.1.ZONE+1, tells the caller the zone of a socket.
func (l *load) inZone(n int) []kgo.Opt {
	if l.zones == 0 {
		return nil
	}
	number := n % l.zones
	zone := fmt.Sprint("zone-", number)
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(number+1))}}
	return []kgo.Opt{kgo.Dialer(dialer.DialContext), kgo.ClientID("bench,zone=" + zone), kgo.Rack(zone)}
}

// inTurn gives producers and partitions their messages in turn, so that a batch holds one message for as long as possible.
func (l *load) inTurn(sent int) (producer int, partition int32) {
	return sent % l.zones, int32(sent / l.zones % l.partitions)
}

// fromZones is steady with a producer in each zone. The groups are spread over the zones too.
func (t *traffic) fromZones(ctx context.Context) (func(int) error, error) {
	t.zones = max(t.zones, 1)
	linger := kgo.ProducerLinger(t.linger)
	if err := t.open(ctx, linger); err != nil {
		return nil, err
	}
	producers := []*kgo.Client{t.producer}
	for zone := 1; zone < t.zones; zone++ {
		producer, err := t.connectProducer(zone, linger)
		if err != nil {
			return nil, err
		}
		producers = append(producers, producer)
	}
	return func(steps int) (err error) {
		began := time.Now()
		for step := range steps {
			due := began.Add(time.Second * time.Duration(step) / time.Duration(t.rate))
			time.Sleep(time.Until(due))
			producer, partition := t.inTurn(t.sent)
			t.sent++
			t.sendBy(ctx, producers[producer], &kgo.Record{Partition: partition}, due)
		}
		for _, producer := range producers {
			err = errors.Join(err, producer.Flush(ctx))
		}
		return errors.Join(err, t.awaitDeliveries(ctx))
	}, nil
}

func (t *traffic) noteReceipt(due time.Time) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.receipts = append(t.receipts, time.Since(due))
}

func (t *traffic) takeReceipts() (receipts []time.Duration) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	receipts, t.receipts = t.receipts, nil
	return receipts
}
