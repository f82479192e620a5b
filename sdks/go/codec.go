package geminga

import (
	"bytes"
	"cmp"
	"math/bits"
	"sync"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	pb "geminga.io/sdks/go/gemingav1"
)

const (
	// sharedBytesMin is the size from which a payload is not copied into or out of its frame.
	sharedBytesMin = 4 << 10

	fieldBatch           = 2
	fieldBatchPayload    = 9
	fieldDelivery        = 2
	fieldDeliveryPayload = 13
	fieldJobs            = 2
	fieldJobsRun         = 1
	fieldRunDelivery     = 3
)

// codec is protobuf without copies of large payloads, and with buffers that fit batches. gRPC's own takes and clears a whole MiB for
// each frame above 32 KiB.
type codec struct{}

// Name is empty, so that the content type is plain application/grpc.
func (codec) Name() string { return "" }

func (codec) Marshal(v any) (mem.BufferSlice, error) {
	if frame, ok := v.(*pb.PublishFrame); ok && len(frame.GetBatch().GetPayload()) >= sharedBytesMin {
		return marshalBatch(frame.GetBatch())
	}
	frame := v.(proto.Message)
	buffer := buffers.Get(proto.Size(frame))
	encoded, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend((*buffer)[:0], frame)
	if err != nil {
		return nil, err
	}
	*buffer = encoded
	return mem.BufferSlice{mem.NewBuffer(buffer, &buffers)}, nil
}

// marshalBatch encodes the frame of a batch, with the payload as its last field and in a buffer of its own.
func marshalBatch(b *pb.Batch) (mem.BufferSlice, error) {
	size, payload := proto.Size(b), b.Payload
	b.Payload = nil // the frame is made for this one call
	defer func() { b.Payload = payload }()
	head := appendHead(make([]byte, 0, size-len(payload)+8), fieldBatch, size)
	head, err := proto.MarshalOptions{}.MarshalAppend(head, b)
	return mem.BufferSlice{mem.SliceBuffer(appendHead(head, fieldBatchPayload, len(payload))), mem.SliceBuffer(payload)}, err
}

func (codec) Unmarshal(data mem.BufferSlice, v any) error {
	if data.Len() >= sharedBytesMin {
		switch reply := v.(type) {
		case *pb.ConsumeReply:
			return unmarshalReply(joined(data), reply)
		case *pb.WorkReply:
			return unmarshalJobs(joined(data), reply)
		}
	}
	whole := data.MaterializeToBuffer(&buffers)
	defer whole.Free()
	return proto.Unmarshal(whole.ReadOnlyData(), v.(proto.Message))
}

func joined(data mem.BufferSlice) []byte {
	pieces := make([][]byte, 0, 32)
	for _, buffer := range data {
		pieces = append(pieces, buffer.ReadOnlyData())
	}
	return bytes.Join(pieces, nil) // unlike make, Join does not clear its memory first
}

// unmarshalReply leaves the payload of a delivery where it is.
func unmarshalReply(frame []byte, reply *pb.ConsumeReply) error {
	outer, rest, err := nextField(frame)
	if err != nil || len(rest) > 0 || outer.number != fieldDelivery || outer.kind != protowire.BytesType {
		return proto.Unmarshal(frame, reply)
	}
	d := new(pb.Delivery)
	reply.Reply = &pb.ConsumeReply_Delivery{Delivery: d}
	return unmarshalDelivery(outer.bytes, d)
}

// unmarshalJobs leaves the payloads of jobs where they are.
func unmarshalJobs(frame []byte, reply *pb.WorkReply) error {
	outer, rest, err := nextField(frame)
	if err != nil || len(rest) > 0 || outer.number != fieldJobs || outer.kind != protowire.BytesType {
		return proto.Unmarshal(frame, reply)
	}
	jobs := new(pb.Jobs)
	reply.Reply = &pb.WorkReply_Jobs{Jobs: jobs}
	return unmarshalExcept(outer.bytes, jobs, fieldJobsRun, func(encoded []byte) error {
		run := new(pb.JobRun)
		jobs.Runs = append(jobs.Runs, run)
		return unmarshalExcept(encoded, run, fieldRunDelivery, func(encoded []byte) error {
			run.Delivery = cmp.Or(run.Delivery, new(pb.Delivery))
			return unmarshalDelivery(encoded, run.Delivery)
		})
	})
}

func unmarshalDelivery(encoded []byte, d *pb.Delivery) error {
	return unmarshalExcept(encoded, d, fieldDeliveryPayload, func(payload []byte) error {
		d.Payload = payload
		return nil
	})
}

// unmarshalExcept merges all fields into the message, but passes those with this number to visit.
func unmarshalExcept(encoded []byte, into proto.Message, number protowire.Number, visit func([]byte) error) error {
	merging := proto.UnmarshalOptions{Merge: true}
	for rest := encoded; len(rest) > 0; {
		f, after, err := nextField(rest)
		if err == nil && f.number == number && f.kind == protowire.BytesType {
			err = cmp.Or(merging.Unmarshal(encoded[:len(encoded)-len(rest)], into), visit(f.bytes))
			encoded = after
		}
		if err != nil {
			return err
		}
		rest = after
	}
	return merging.Unmarshal(encoded, into)
}

// recycle takes a buffer that nothing refers to any more.
func recycle(buffer []byte) { buffers.Put(&buffer) }

// bufferPool has a pool for each power of two. Buffers are not cleared: whoever gets one fills it.
type bufferPool [bits.UintSize]sync.Pool

var buffers bufferPool

func (p *bufferPool) Get(length int) *[]byte {
	class := bits.Len(uint(max(length, 1) - 1))
	if buffer, pooled := p[class].Get().(*[]byte); pooled {
		*buffer = (*buffer)[:length]
		return buffer
	}
	buffer := make([]byte, length, 1<<class)
	return &buffer
}

func (p *bufferPool) Put(buffer *[]byte) {
	if size := uint(cap(*buffer)); size > 0 {
		p[bits.Len(size)-1].Put(buffer)
	}
}
