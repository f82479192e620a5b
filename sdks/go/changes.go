package geminga

import (
	"cmp"
	"context"
	"time"

	"geminga.io/sdks/go/adminv1"
	pb "geminga.io/sdks/go/gemingav1"
)

// SubscriptionChanges has the fields of [Settings] and [QueueSettings] that can change. Nil keeps a field, and a pointer to the zero
// value restores its default.
type SubscriptionChanges struct {
	// Type can change only while the subscription has no consumers, and since feature level 18.
	Type *SubscriptionType

	Lease, Backoff, BackoffMax, TTL, Expires       *time.Duration
	AttemptsMax                                    *uint32
	DeadLetterTopic, Filter                        *string
	PriorityMax                                    *uint8
	BacklogMaxMessages, BacklogMaxBytes            *int64
	DeadLetterExpired, RejectWhenFull, KeepsActive *bool
}

// UpdateSubscriptionFields changes the fields that are set, and keeps all others. Below feature level 17 it may undo a concurrent update.
func (a Admin) UpdateSubscriptionFields(ctx context.Context, topic, name string, changes SubscriptionChanges) (*Subscription, error) {
	stored, err := a.Subscription(ctx, topic, name)
	if err != nil || changes == (SubscriptionChanges{}) {
		return stored, err
	}
	request := changes.applyTo(stored)
	return a.configure(ctx, adminv1.Admin_UpdateSubscription_FullMethodName, request, request.Queue)
}

// applyTo returns a request that also has the stored values of the other fields, since older brokers replace them all.
func (c SubscriptionChanges) applyTo(stored *adminv1.Subscription) *adminv1.UpdateSubscriptionRequest {
	settings, queue := cmp.Or(stored.Settings, new(pb.SubscriptionSettings)), cmp.Or(stored.Queue, new(pb.QueueSettings))
	r := &adminv1.UpdateSubscriptionRequest{Topic: stored.Topic, Name: stored.Name, Settings: settings}
	q := QueueSettings{
		Filter: orZero(c.Filter), PriorityMax: orZero(c.PriorityMax), TTL: orZero(c.TTL), DeadLetterExpired: orZero(c.DeadLetterExpired),
		BacklogMaxMessages: orZero(c.BacklogMaxMessages), BacklogMaxBytes: orZero(c.BacklogMaxBytes),
		RejectWhenFull: orZero(c.RejectWhenFull), Expires: orZero(c.Expires), KeepsActive: orZero(c.KeepsActive),
	}.frame()
	change(r, c.Filter != nil, "queue.filter", &queue.Filter, q.Filter)
	change(r, c.PriorityMax != nil, "queue.priority_max", &queue.PriorityMax, q.PriorityMax)
	change(r, c.TTL != nil, "queue.ttl_ms", &queue.TtlMs, q.TtlMs)
	change(r, c.DeadLetterExpired != nil, "queue.expired", &queue.Expired, q.Expired)
	change(r, c.BacklogMaxMessages != nil, "queue.backlog_max_messages", &queue.BacklogMaxMessages, q.BacklogMaxMessages)
	change(r, c.BacklogMaxBytes != nil, "queue.backlog_max_bytes", &queue.BacklogMaxBytes, q.BacklogMaxBytes)
	change(r, c.RejectWhenFull != nil, "queue.overflow", &queue.Overflow, q.Overflow)
	change(r, c.Expires != nil, "queue.expires_ms", &queue.ExpiresMs, q.ExpiresMs)
	change(r, c.KeepsActive != nil, "queue.keeps_active", &queue.KeepsActive, q.KeepsActive)
	if len(r.Fields) > 0 {
		r.Queue = queue
	}
	settings.Retry = cmp.Or(settings.Retry, new(pb.RetryPolicy))
	retry := settings.Retry
	change(r, c.Type != nil, "settings.type", &settings.Type, cmp.Or(orZero(c.Type), Exclusive))
	change(r, c.Lease != nil, "settings.lease_ms", &settings.LeaseMs, toMillis(orZero(c.Lease)))
	change(r, c.AttemptsMax != nil, "settings.retry.attempts_max", &retry.AttemptsMax, orZero(c.AttemptsMax))
	change(r, c.Backoff != nil, "settings.retry.backoff_ms", &retry.BackoffMs, toMillis(orZero(c.Backoff)))
	change(r, c.BackoffMax != nil, "settings.retry.backoff_ms_max", &retry.BackoffMsMax, toMillis(orZero(c.BackoffMax)))
	change(r, c.DeadLetterTopic != nil, "settings.retry.dead_letter_topic", &retry.DeadLetterTopic, orZero(c.DeadLetterTopic))
	return r
}

func change[T any](r *adminv1.UpdateSubscriptionRequest, isSet bool, path string, field *T, value T) {
	if isSet {
		*field, r.Fields = value, append(r.Fields, path)
	}
}
