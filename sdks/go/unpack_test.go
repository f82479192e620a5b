package geminga

import (
	"strconv"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "geminga.io/sdks/go/gemingav1"
)

func TestASparseDeliveryIsReadAlsoWhenMessagesArePassedBy(t *testing.T) {
	var batch pb.RecordBatch
	var priorities []uint32
	for _, offset := range []int{10, 11, 14, 20, 21} {
		batch.Records = append(batch.Records, &pb.Record{Value: []byte(strconv.Itoa(offset))})
		priorities = append(priorities, uint32(offset))
	}
	payload, err := proto.Marshal(&batch)
	if err != nil {
		t.Fatal(err)
	}
	u := unpack(&pb.Delivery{
		BaseOffset: 10, Count: 12, Sparse: true, Priority: priorities,
		Format: pb.PayloadFormat_PAYLOAD_FORMAT_NATIVE, UncompressedSize: uint32(len(payload)), Payload: payload,
		Deliver: []*pb.OffsetRange{{First: 10, Last: 11}, {First: 14, Last: 14}, {First: 20, Last: 21}},
	}, 0)
	for _, offset := range []int{11, 21} {
		var m Stored
		if err := u.read(uint64(offset), &m); err != nil || string(m.Value) != strconv.Itoa(offset) || int(m.Priority) != offset {
			t.Errorf("offset %d has %q with priority %d: %v", offset, m.Value, m.Priority, err)
		}
	}
}

func TestFieldsThatAreLeftOutComeFromThePreviousDelivery(t *testing.T) {
	var r repeats
	r.restore(&pb.Delivery{Handle: []byte("first"), ProducerName: "shop"})
	r.restore(&pb.Delivery{Handle: []byte("second"), SameProducer: true})
	d := &pb.Delivery{SameHandle: true, SameProducer: true}
	if r.restore(d); string(d.Handle) != "second" || d.ProducerName != "shop" {
		t.Errorf("it has the handle %q and the producer %q", d.Handle, d.ProducerName)
	}
}
