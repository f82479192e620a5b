package geminga

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"geminga.io/sdks/go/adminv1"
)

// pageLetters is the largest page that the server gives.
const pageLetters = 200

// DeadLetter is a dead letter that was neither replayed nor discarded.
type DeadLetter struct {
	// Stored is the message in the dead-letter topic. IsCut says that its key, value or headers were cut to 4,096 bytes.
	Stored
	IsCut bool
	// Origin is its place in the subscription's topic.
	Origin   ID
	Attempts int
	Reason   string
	// IsForeign: it belongs to another subscription that shares the dead-letter topic, or to none. Replay and discard leave it alone.
	IsForeign bool
}

// DeadLetterFilter selects the dead letters that meet every condition that is set. Nil selects all.
type DeadLetterFilter struct {
	// IDs are places in the dead-letter topic, at most 1,000. An empty list that is not nil selects none.
	IDs []ID
	// Key is the whole key, as text.
	Key *string
	// Header is the name of a header, and HeaderValue its value.
	Header      string
	HeaderValue *string
	// Reason is a part of the reason.
	Reason string
	// It became a dead letter at or after Since, and before Until.
	Since, Until time.Time
}

// selectsNone keeps a list that came out empty from meaning all.
func (f *DeadLetterFilter) selectsNone() bool { return f != nil && f.IDs != nil && len(f.IDs) == 0 }

func (f *DeadLetterFilter) frame() *adminv1.DeadLetterFilter {
	if f == nil {
		return nil
	}
	frame := &adminv1.DeadLetterFilter{Key: f.Key, Header: f.Header, HeaderValue: f.HeaderValue, Reason: f.Reason}
	for _, id := range f.IDs {
		frame.Ids = append(frame.Ids, id.String())
	}
	if !f.Since.IsZero() {
		frame.SinceMs = new(epochMillis(f.Since))
	}
	if !f.Until.IsZero() {
		frame.UntilMs = new(epochMillis(f.Until))
	}
	return frame
}

// ListDeadLetters lists at most so many dead letters of a subscription: by segment, the oldest first. Each page is retried until the
// client's open timeout.
func (a Admin) ListDeadLetters(ctx context.Context, topic, subscription string, lettersMax int, filter *DeadLetterFilter) ([]*DeadLetter, error) {
	topic, err := subscriptionOf(topic, subscription)
	if err != nil || filter.selectsNone() {
		return nil, err
	}
	if lettersMax < 1 {
		return nil, refusal(ReasonInvalidRequest, "the number of dead letters to list is %d: expected at least 1", lettersMax)
	}
	request := &adminv1.ListDeadLettersRequest{Topic: topic, Subscription: subscription, Filter: filter.frame()}
	var all []*DeadLetter
	for {
		var page adminv1.ListDeadLettersResponse
		request.PageSize = uint32(min(lettersMax-len(all), pageLetters))
		if err := a.retried(ctx, adminv1.Console_ListDeadLetters_FullMethodName, request, &page); err != nil {
			return nil, err
		}
		for _, letter := range page.Letters {
			all = append(all, deadLetterOf(letter))
		}
		if request.PageToken = page.NextPageToken; request.PageToken == "" || len(all) >= lettersMax {
			return all, nil
		}
	}
}

func deadLetterOf(letter *adminv1.DeadLetter) *DeadLetter {
	found := letter.GetMessage()
	d := &DeadLetter{IsCut: found.GetCut(), Attempts: int(letter.Attempts), Reason: letter.Reason, IsForeign: letter.Foreign}
	d.ID, d.PublishTime, d.Producer = ID{letter.Segment, found.GetOffset()}, fromEpochMillis(found.GetPublishTimeMs()), found.GetProducerName()
	d.Key, d.Value, d.Priority = found.GetKey(), found.GetValue(), uint8(found.GetPriority())
	for _, h := range found.GetHeaders() {
		d.Headers = append(d.Headers, Header{h.Name, h.Value})
	}
	if found != nil && found.EventTimeMs != nil {
		d.EventTime = fromEpochMillis(*found.EventTimeMs)
	}
	_, _ = fmt.Sscanf(letter.Origin, "%d:%d", &d.Origin.Segment, &d.Origin.Offset) // a foreign one may have none
	return d
}

// ReplayDeadLetters redelivers dead letters to their subscription, each once, and returns their number. Each page is retried until the
// client's open timeout. A call that fails may have replayed some, and may be repeated.
//
// A filter without a condition is refused: pass nil to replay all.
func (a Admin) ReplayDeadLetters(ctx context.Context, topic, subscription string, filter *DeadLetterFilter) (replayed uint64, _ error) {
	topic, err := subscriptionOf(topic, subscription)
	if err != nil || filter.selectsNone() {
		return 0, err
	}
	if filter != nil && proto.Size(filter.frame()) == 0 { // such as a slice of ids to which nothing was appended
		return 0, refusal(ReasonInvalidRequest, "the filter has no condition: set one, or pass nil to replay all dead letters")
	}
	if _, err := a.ListDeadLetters(ctx, topic, subscription, 1, filter); err != nil { // a server that would ignore the filter refuses this
		return 0, err
	}
	request := &adminv1.ReplayDeadLettersRequest{Topic: topic, Subscription: subscription, Filter: filter.frame()}
	for {
		var page adminv1.ReplayDeadLettersResponse
		if err := a.retried(ctx, adminv1.Console_ReplayDeadLetters_FullMethodName, request, &page); err != nil {
			return replayed, err
		}
		if replayed, request.PageToken = replayed+page.Replayed, page.NextPageToken; request.PageToken == "" {
			return replayed, nil
		}
	}
}

// DiscardDeadLetters removes dead letters without a delivery, and returns their number. It is retried as [Admin.ReplayDeadLetters] is.
// A filter without a condition is refused: pass nil to discard all.
func (a Admin) DiscardDeadLetters(ctx context.Context, topic, subscription string, filter *DeadLetterFilter) (discarded uint64, _ error) {
	topic, err := subscriptionOf(topic, subscription)
	if err != nil || filter.selectsNone() {
		return 0, err
	}
	request := &adminv1.DiscardDeadLettersRequest{Topic: topic, Subscription: subscription, Filter: filter.frame(), All: filter == nil}
	for {
		var page adminv1.DiscardDeadLettersResponse
		if err := a.retried(ctx, adminv1.Console_DiscardDeadLetters_FullMethodName, request, &page); err != nil {
			return discarded, err
		}
		if discarded, request.PageToken = discarded+page.Discarded, page.NextPageToken; request.PageToken == "" {
			return discarded, nil
		}
	}
}
