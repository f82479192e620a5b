package main

import (
	"encoding/base64"
	"encoding/json"
	"log"
	"time"

	geminga "geminga.io/sdks/go"
)

type request struct {
	ID                                     uint64
	Op, Servers, Token                     string
	Topic, Subscription, Namespace, Name   string
	Compression, Start, Type, Verb, Reason string
	Partitioner, Subject, Text             string
	Indexes                                []uint32
	References                             [][3]any
	Registry                               *uint64
	Producer, Source, Object, Txn, Half    *uint64
	Worker, Job                            *uint64
	Handlers                               int
	Cancellable, Unobserved                bool
	How                                    string
	Error                                  *string
	Trace                                  map[string]string
	Message                                uint64
	Index                                  int
	Segments, Segment                      uint32
	Key, Value                             []byte
	Headers                                [][2]string
	From, To                               json.RawMessage
	Ms                                     *millis
	Filter                                 string
	Priority                               uint8
	Queue                                  *queue
	Format                                 string
	Order                                  Order
	Count                                  int

	TokenFile           string  `json:"token_file"`
	CAFile              string  `json:"ca_file"`
	CertFile            string  `json:"cert_file"`
	KeyFile             string  `json:"key_file"`
	Zone                string  `json:"zone"`
	HeartbeatMs         *millis `json:"heartbeat_ms"`
	OpenTimeoutMs       *millis `json:"open_timeout_ms"`
	BatchMessagesMax    int     `json:"batch_messages_max"`
	LingerMs            *millis `json:"linger_ms"`
	MessageTimeoutMs    *millis `json:"message_timeout_ms"`
	MemoryBytes         int     `json:"memory_bytes"`
	EventTimeMs         *millis `json:"event_time_ms"`
	DeliverAtMs         *millis `json:"deliver_at_ms"`
	LeaseMs             *millis `json:"lease_ms"`
	AttemptsMax         uint32  `json:"attempts_max"`
	WindowMessages      int     `json:"window_messages"`
	WindowBytes         int     `json:"window_bytes"`
	ProcessingTimeMaxMs *millis `json:"processing_time_max_ms"`
	MessagesMax         int     `json:"messages_max"`
	TimeoutMs           *millis `json:"timeout_ms"`
	TransactionalID     string  `json:"transactional_id"`
	WaitMs              *millis `json:"wait_ms"`
	TTLMs               *millis `json:"ttl_ms"`
	BatchMax            int     `json:"batch_max"`
	BatchWaitMs         *millis `json:"batch_wait_ms"`
	StopTimeoutMs       *millis `json:"stop_timeout_ms"`
	HalfID              string  `json:"half_id"`
	CheckAfterMs        *millis `json:"check_after_ms"`
	CheckIntervalMs     *millis `json:"check_interval_ms"`
	ChecksMax           int     `json:"checks_max"`
	CheckTimeoutMs      *millis `json:"check_timeout_ms"`
}

type queue struct {
	Filter, Expired, Overflow string

	PriorityMax        uint8   `json:"priority_max"`
	TTLMs              *millis `json:"ttl_ms"`
	BacklogMaxMessages int64   `json:"backlog_max_messages"`
	BacklogMaxBytes    int64   `json:"backlog_max_bytes"`
	ExpiresMs          *millis `json:"expires_ms"`
}

func (q *queue) settings() geminga.QueueSettings {
	if q == nil {
		return geminga.QueueSettings{}
	}
	return geminga.QueueSettings{
		Filter: q.Filter, PriorityMax: q.PriorityMax, TTL: q.TTLMs.option(), DeadLetterExpired: q.Expired == "dead_letter",
		BacklogMaxMessages: q.BacklogMaxMessages, BacklogMaxBytes: q.BacklogMaxBytes, RejectWhenFull: q.Overflow == "reject",
		Expires: q.ExpiresMs.duration(),
	}
}

type millis int64

func (ms *millis) duration() time.Duration {
	if ms == nil {
		return 0
	}
	return time.Duration(*ms) * time.Millisecond
}

// option is for settings where zero is the default.
func (ms *millis) option() time.Duration {
	if ms != nil && *ms == 0 {
		return geminga.None
	}
	return ms.duration()
}

func (ms *millis) time() time.Time {
	if ms == nil {
		return time.Time{}
	}
	return time.UnixMilli(int64(*ms))
}

func (r *request) message() geminga.Message {
	m := geminga.Message{Key: r.Key, Value: r.Value, EventTime: r.EventTimeMs.time(), DeliverAt: r.DeliverAtMs.time()}
	for _, header := range r.Headers {
		value, err := base64.StdEncoding.DecodeString(header[1])
		if err != nil {
			log.Fatal(err)
		}
		m.Headers = append(m.Headers, geminga.Header{Name: header[0], Value: value})
	}
	m.Priority, m.TTL = r.Priority, r.TTLMs.option()
	if r.Subject != "" {
		return m.WithSubject(r.Subject)
	}
	return m
}

func (r *request) start() geminga.Start {
	return map[string]geminga.Start{"earliest": geminga.StartEarliest, "latest": geminga.StartLatest}[r.Start]
}

func (r *request) settings() geminga.Settings {
	if r.Type == "" {
		return geminga.Settings{}
	}
	kind, err := geminga.ParseSubscriptionType(r.Type)
	if err != nil {
		log.Fatal(err)
	}
	return geminga.Settings{Type: kind, Lease: r.LeaseMs.duration(), AttemptsMax: r.AttemptsMax}
}

func position(raw json.RawMessage) geminga.Position {
	var at struct {
		Offset *uint64
		TimeMs *millis `json:"time_ms"`
	}
	_ = json.Unmarshal(raw, &at) // a word is no object
	switch {
	case at.Offset != nil:
		return geminga.AtOffset(*at.Offset)
	case at.TimeMs != nil:
		return geminga.AtTime(at.TimeMs.time())
	case string(raw) == `"latest"`:
		return geminga.Latest()
	}
	return geminga.Earliest()
}

func show(m *geminga.Stored, attempt int) object {
	headers := [][2]any{}
	for _, h := range m.Headers {
		headers = append(headers, [2]any{h.Name, h.Value})
	}
	shown := object{
		"segment": m.ID.Segment, "offset": m.ID.Offset, "key": m.Key, "value": m.Value, "headers": headers,
		"event_time_ms": nil, "publish_time_ms": m.PublishTime.UnixMilli(), "attempt": attempt,
		"deliver_at_ms": nil, "priority": m.Priority, "ttl_ms": nil,
	}
	if !m.DeliverAt.IsZero() {
		shown["deliver_at_ms"] = m.DeliverAt.UnixMilli()
	}
	if m.TTL != 0 {
		shown["ttl_ms"] = max(m.TTL, 0).Milliseconds()
	}
	if !m.EventTime.IsZero() {
		shown["event_time_ms"] = m.EventTime.UnixMilli()
	}
	return shown
}

func showAll(batch []*geminga.Received) (messages []object) {
	for _, m := range batch {
		messages = append(messages, show(&m.Stored, m.Attempt))
	}
	return messages
}
