package geminga

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	pb "geminga.io/sdks/go/gemingav1"
)

func TestABatchIsEncodedAsProtobufDoesWithoutACopyOfALargePayload(t *testing.T) {
	for _, size := range []int{0, sharedBytesMin - 1, sharedBytesMin, 1 << 20} {
		payload := bytes.Repeat([]byte{7}, size)
		sent := &pb.PublishFrame{Frame: &pb.PublishFrame_Batch{Batch: &pb.Batch{Count: 3, Payload: payload, ExpectedOffset: new(uint64(9))}}}
		encoded, err := codec{}.Marshal(sent)
		var got pb.PublishFrame
		if err = errors.Join(err, proto.Unmarshal(encoded.Materialize(), &got)); err != nil || !proto.Equal(&got, sent) {
			t.Errorf("a payload of %d bytes arrives changed: %v", size, err)
		}
		if size >= sharedBytesMin && &encoded[len(encoded)-1].ReadOnlyData()[0] != &payload[0] {
			t.Errorf("a payload of %d bytes is copied", size)
		}
	}
}

func TestADeliveryIsDecodedAsProtobufDoesAlsoIfItIsDamaged(t *testing.T) {
	seeds(t, func(r *rand.Rand) error {
		d := &pb.Delivery{Count: 1, Deliver: []*pb.OffsetRange{{Last: 4}}, Handle: []byte("h"), Payload: make([]byte, sharedBytesMin), LeaseMs: 9}
		sent := []proto.Message{
			&pb.ConsumeReply{Reply: &pb.ConsumeReply_Delivery{Delivery: d}},
			&pb.WorkReply{Reply: &pb.WorkReply_Jobs{Jobs: &pb.Jobs{WaitMs: 3, Runs: []*pb.JobRun{{Segment: 1, Delivery: d}, {Delivery: d, After: []uint64{1}}}}}},
		}[r.IntN(2)]
		frame, _ := proto.Marshal(sent)
		for range r.IntN(3) {
			frame[(len(frame)-6+r.IntN(24))%len(frame)] = byte(r.UintN(256)) // before or after the payload
		}
		cut := r.IntN(len(frame))
		got, wanted := sent.ProtoReflect().New().Interface(), sent.ProtoReflect().New().Interface()
		err := codec{}.Unmarshal(mem.BufferSlice{mem.SliceBuffer(frame[:cut]), mem.SliceBuffer(frame[cut:])}, got)
		if other := proto.Unmarshal(frame, wanted); (err == nil) != (other == nil) || (err == nil && !proto.Equal(got, wanted)) {
			return fmt.Errorf("the frames differ; the errors are %v and %v", err, other)
		}
		return nil
	})
}
