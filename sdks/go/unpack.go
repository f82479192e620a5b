package geminga

import (
	"errors"
	"fmt"
	"math"
	"time"

	pb "geminga.io/sdks/go/gemingav1"
)

// countOf is how many messages a delivery hands over. Its ranges must rise, and lie within its batch.
func countOf(d *pb.Delivery) (uint64, *Error) {
	count, from := uint64(0), d.BaseOffset
	sound := len(d.Deliver) > 0 && d.BaseOffset <= math.MaxUint64-uint64(d.Count)
	for _, r := range d.Deliver {
		sound = sound && from <= r.First && r.First <= r.Last && r.Last < d.BaseOffset+uint64(d.Count)
		count, from = count+r.Last-r.First+1, r.Last+1
	}
	if !sound {
		return 0, failure(ErrDamaged, "a delivery names offsets outside its batch, or none")
	}
	return count, nil
}

// repeats has the fields of a stream's previous delivery, which the server does not send again.
type repeats struct {
	handle   []byte
	producer string
}

// restore must see each delivery of a stream, in order. The first one leaves nothing out.
func (r *repeats) restore(d *pb.Delivery) {
	if d.SameHandle {
		d.Handle = r.handle
	}
	if d.SameProducer {
		d.ProducerName = r.producer
	}
	r.handle, r.producer = d.Handle, d.ProducerName
}

// unpacked is a delivered batch that is read from its front to its end.
type unpacked struct {
	delivery  *pb.Delivery
	segment   uint32
	published time.Time
	// rest begins with the record whose number is next.
	rest []byte
	next uint64
	// The ranges of a sparse delivery that are passed, and their records.
	passedRanges, passedRecords uint64
	// err says why none of it can be read.
	err error
}

func unpack(d *pb.Delivery, segment uint32) unpacked {
	u := unpacked{delivery: d, segment: segment, published: fromEpochMillis(d.PublishTimeMs)}
	if d.Format == pb.PayloadFormat_PAYLOAD_FORMAT_KAFKA_V2 {
		u.err = errors.New("a Kafka batch that is not valid, or decompresses to more than native readers accept")
		return u
	}
	if d.Format == pb.PayloadFormat_PAYLOAD_FORMAT_PULSAR {
		u.err = errors.New("a Pulsar batch that is encrypted, is not valid, or decompresses to more than native readers accept; read it with a Pulsar client")
		return u
	}
	if d.Format != pb.PayloadFormat_PAYLOAD_FORMAT_NATIVE {
		u.err = fmt.Errorf("payload format %d is not supported by this client", d.Format)
		return u
	}
	u.rest, u.err = decompress(d.Codec, d.UncompressedSize, d.Payload)
	found, declared := uint64(0), uint64(d.Count)
	if d.Sparse {
		declared, _ = countOf(d)
	}
	for rest := u.rest; u.err == nil && len(rest) > 0; {
		var record []byte
		if record, rest, u.err = nextRecord(rest); record != nil {
			found++
		}
	}
	if u.err == nil && found != declared {
		u.err = fmt.Errorf("a batch of %d messages holds %d", declared, found)
	}
	return u
}

// placeOf is the number of the record for this offset, which is as in read.
func (u *unpacked) placeOf(offset uint64) uint64 {
	d := u.delivery
	if !d.Sparse {
		return offset - d.BaseOffset
	}
	for r := d.Deliver[u.passedRanges]; offset > r.Last; r = d.Deliver[u.passedRanges] {
		u.passedRanges++
		u.passedRecords += r.Last - r.First + 1
	}
	return u.passedRecords + offset - d.Deliver[u.passedRanges].First
}

// read decodes the message at this offset, which is delivered and above those read before.
func (u *unpacked) read(offset uint64, into *Stored) error {
	if u.err != nil {
		return u.err
	}
	var record []byte
	place := u.placeOf(offset)
	for ; u.next <= place; u.next++ {
		record, u.rest, _ = nextRecord(u.rest) // unpack has walked over all of them
	}
	into.ID, into.PublishTime, into.Producer = ID{u.segment, offset}, u.published, u.delivery.ProducerName
	if u.delivery.Count == 1 {
		into.traceparent = u.delivery.Traceparent
	}
	d := u.delivery
	into.setSchedule(int(place), d.DeliverAtMs, d.Priority, d.TtlMs)
	return readRecord(record, &into.Message)
}

// readAll decodes the delivery of a single call.
func readAll(d *pb.Delivery, segment uint32) (messages []*Stored, damaged []Damage, err *Error) {
	if _, err := countOf(d); err != nil {
		return nil, nil, err
	}
	u := unpack(d, segment)
	for _, r := range d.Deliver {
		if u.err != nil {
			damaged = append(damaged, Damage{segment, r.First, r.Last, u.err.Error()})
			continue
		}
		for offset := r.First; offset <= r.Last; offset++ {
			m := new(Stored)
			if err := u.read(offset, m); err != nil {
				damaged = append(damaged, Damage{segment, offset, offset, err.Error()})
			} else {
				messages = append(messages, m)
			}
		}
	}
	return messages, damaged, nil
}

// rejection sends messages that cannot be decoded to the dead letters: they would come again for ever.
func rejection(why string) ask {
	return ask{verb: verbReject, reason: shortened("it cannot be decoded: " + why)}
}
