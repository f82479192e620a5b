package geminga_test

import (
	"fmt"
	"testing"
	"time"

	geminga "geminga.io/sdks/go"
)

func TestDeadLettersAreListedOverPagesReplayedAndDiscarded(t *testing.T) {
	const count = 210
	ctx, client := served(t)
	admin := client.Admin()
	publish(ctx, client, count, count)
	must(admin.CreateTopic(ctx, "t~s~dlq", 1))
	consumer := subscribe(ctx, client, geminga.Settings{Type: must(geminga.ParseSubscriptionType("key-shared"))})
	want(t, must(admin.Backlog(ctx, "t", "s")), count)
	for range count {
		m := must(consumer.Receive(ctx))
		m.RejectAsync(fmt.Sprintf("bad %s.", m.Value))
	}
	written := must(client.Reader(ctx, "t~s~dlq", nil))
	for range count {
		must(written.Receive(ctx))
	}
	want(t, len(must(admin.ListDeadLetters(ctx, "t", "s", 1000, nil))), count)
	want(t, len(must(admin.ListDeadLetters(ctx, "t", "s", 205, nil))), 205)
	want(t, len(must(admin.ListDeadLetters(ctx, "t", "s", 1, &geminga.DeadLetterFilter{Since: time.Now().Add(time.Hour)}))), 0)
	letter := must(admin.ListDeadLetters(ctx, "t", "s", 10, &geminga.DeadLetterFilter{Reason: "bad 7."}))[0]
	want(t, fmt.Sprintln(string(letter.Key), string(letter.Value), letter.Origin, letter.Attempts), "7 7 0:7 1\n")

	none := &geminga.DeadLetterFilter{IDs: []geminga.ID{}}
	want(t, must(admin.ReplayDeadLetters(ctx, "t", "s", none))+must(admin.DiscardDeadLetters(ctx, "t", "s", none)), 0)
	_, err := admin.ReplayDeadLetters(ctx, "t", "s", &geminga.DeadLetterFilter{IDs: nil})
	wantError(t, err, geminga.ReasonInvalidRequest)
	want(t, must(admin.ReplayDeadLetters(ctx, "t", "s", &geminga.DeadLetterFilter{IDs: []geminga.ID{letter.ID}})), 1)
	want(t, string(must(consumer.Receive(ctx)).Value), "7")
	_, err = admin.DiscardDeadLetters(ctx, "t", "s", &geminga.DeadLetterFilter{})
	wantError(t, err, geminga.ReasonInvalidRequest)
	want(t, must(admin.DiscardDeadLetters(ctx, "t", "s", &geminga.DeadLetterFilter{Key: new("8")})), 1)
	want(t, must(admin.DiscardDeadLetters(ctx, "t", "s", nil)), count-2)
	want(t, len(must(admin.ListDeadLetters(ctx, "t", "s", 1, nil))), 0)

	_, err = admin.ListDeadLetters(ctx, "t", "s", 0, nil)
	wantError(t, err, geminga.ReasonInvalidRequest)
	_, err = admin.Backlog(ctx, "t", "missing")
	wantError(t, err, geminga.ReasonSubscriptionNotFound)
	_, err = geminga.ParseSubscriptionType("keyshared")
	wantError(t, err, geminga.ReasonInvalidRequest)
}
