package geminga

import (
	"errors"
	"slices"
	"testing"

	pb "geminga.io/sdks/go/gemingav1"
)

func TestSeveralMessagesLeaveABatchWithTheirIndex(t *testing.T) {
	b := &batch{payload: []byte("\n\x01a\n\x01b\n\x01c\n\x01d"), plainBytes: 12, index: &pb.RecordIndex{KeyHash: []uint32{0, 1, 2, 3}}}
	lost := refusal(ReasonSchemaNotFound, "lost")
	b.remove(map[int]*Error{0: lost, 2: lost}, ProducerOptions{}.Compression)
	if string(b.payload) != "\n\x01b\n\x01d" || b.plainBytes != 6 || !slices.Equal(b.index.KeyHash, []uint32{1, 3}) || b.index.HasKey != nil {
		t.Fatalf("%q with %v", b.payload, b.index)
	}
}

func TestAReplyThatMayBeStoredIsNotReportedAsRefused(t *testing.T) {
	for reason, want := range map[Reason]error{ReasonSchemaNotFound: ErrIndeterminate, ReasonInboxGone: ReasonInboxGone} {
		if err := callError(new(pb.SendRequest), true, refusal(reason, "refused")); !errors.Is(err, want) {
			t.Errorf("%v, not %v", err, want)
		}
	}
}
