package geminga

import (
	"errors"
	"math"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
)

// Records are written and read by hand: the generated type has a map, which forgets the order of headers, and copies every value.
const (
	fieldRecord      = 1
	fieldKey         = 1
	fieldValue       = 2
	fieldHeader      = 3
	fieldEventTime   = 4
	fieldMoreHeaders = 5
)

func fieldLen(n int) int { return 1 + protowire.SizeBytes(n) }

func headerLen(h Header) int { return fieldLen(len(h.Name)) + fieldLen(len(h.Value)) }

func bodyLen(m *Message) (n int) {
	if m.Key != nil {
		n += fieldLen(len(m.Key))
	}
	if m.Value != nil {
		n += fieldLen(len(m.Value))
	}
	for _, h := range m.Headers {
		n += fieldLen(headerLen(h))
	}
	if !m.EventTime.IsZero() {
		n += 1 + protowire.SizeVarint(epochMillis(m.EventTime))
	}
	return n
}

// recordLen is what a message takes in a batch, and what counts against the limit.
func recordLen(m *Message) int { return fieldLen(bodyLen(m)) }

func epochMillis(t time.Time) uint64 { return uint64(max(t.UnixMilli(), 0)) }

func fromEpochMillis(ms uint64) time.Time { return time.UnixMilli(int64(min(ms, math.MaxInt64))) }

// deliverAtMsMax is the end of the year 9999.
const deliverAtMsMax = 253_402_300_799_999

// checkMessage refuses what would make the server refuse the message's whole batch.
func checkMessage(m *Message, size int) *Error {
	if size > MessageBytesMax {
		return refusal(ReasonMessageTooLarge, "a message has %d bytes of key, value and headers, at most %d are allowed", size, MessageBytesMax)
	}
	for _, h := range m.Headers {
		if !utf8.ValidString(h.Name) {
			return refusal(ReasonInvalidRequest, "the header name %.80q is not UTF-8", h.Name)
		}
	}
	if m.DeliverAt.After(time.UnixMilli(deliverAtMsMax)) {
		return refusal(ReasonInvalidRequest, "the delivery time %v is after the year 9999: check its unit", m.DeliverAt)
	}
	if m.Priority > PriorityMax {
		return refusal(ReasonInvalidRequest, "the priority is %d: expected 0 to %d", m.Priority, PriorityMax)
	}
	if !m.EventTime.IsZero() && m.EventTime.Unix() < 0 {
		return refusal(ReasonInvalidRequest, "the event time %v is before 1970", m.EventTime)
	}
	return nil
}

// headerFields tells which headers fit the map of a record: those that are text, and the first of their name.
func headerFields(headers []Header, each func(h Header, inMap bool)) {
	var names map[string]bool
	if len(headers) > 1 {
		names = make(map[string]bool)
	}
	for _, h := range headers {
		each(h, !names[h.Name] && utf8.Valid(h.Value))
		if names != nil {
			names[h.Name] = true
		}
	}
}

// needsLevel2 reports whether a server of the first release would drop some of the headers.
func needsLevel2(m *Message) (needs bool) {
	headerFields(m.Headers, func(_ Header, inMap bool) { needs = needs || !inMap })
	return needs
}

func appendHead(b []byte, field protowire.Number, length int) []byte {
	return protowire.AppendVarint(protowire.AppendTag(b, field, protowire.BytesType), uint64(length))
}

// appendRecord appends a message to an encoded RecordBatch.
func appendRecord(b []byte, m *Message) []byte {
	b = appendHead(b, fieldRecord, bodyLen(m))
	if m.Key != nil {
		b = append(appendHead(b, fieldKey, len(m.Key)), m.Key...)
	}
	if m.Value != nil {
		b = append(appendHead(b, fieldValue, len(m.Value)), m.Value...)
	}
	headerFields(m.Headers, func(h Header, inMap bool) {
		field := protowire.Number(fieldMoreHeaders)
		if inMap {
			field = fieldHeader
		}
		b = appendHead(b, field, headerLen(h))
		b = append(appendHead(b, fieldKey, len(h.Name)), h.Name...)
		b = append(appendHead(b, fieldValue, len(h.Value)), h.Value...)
	})
	if !m.EventTime.IsZero() {
		b = protowire.AppendVarint(protowire.AppendTag(b, fieldEventTime, protowire.VarintType), epochMillis(m.EventTime))
	}
	return b
}

type field struct {
	number protowire.Number
	kind   protowire.Type
	bytes  []byte
	varint uint64
}

func nextField(b []byte) (f field, rest []byte, err error) {
	var n int
	if f.number, f.kind, n = protowire.ConsumeTag(b); n < 0 {
		return f, nil, protowire.ParseError(n)
	}
	b = b[n:]
	switch f.kind {
	case protowire.BytesType:
		f.bytes, n = protowire.ConsumeBytes(b)
		f.bytes = f.bytes[:len(f.bytes):len(f.bytes)] // an append by the application must not reach the next message
	case protowire.VarintType:
		f.varint, n = protowire.ConsumeVarint(b)
	default:
		n = protowire.ConsumeFieldValue(f.number, f.kind, b)
	}
	if n < 0 {
		return f, nil, protowire.ParseError(n)
	}
	return f, b[n:], nil
}

// shortField is a quick way for the usual case: b begins with this field, which has less than 16 KiB. Otherwise it returns nil.
func shortField(b []byte, number byte) (content, rest []byte) {
	if len(b) < 3 || b[0] != number<<3|byte(protowire.BytesType) {
		return nil, nil
	}
	from, length := 2, int(b[1])
	if length >= 0x80 {
		from, length = 3, length&0x7f|int(b[2])<<7
	}
	if end := from + length; length < 1<<14 && end <= len(b) {
		return b[from:end:end], b[end:]
	}
	return nil, nil
}

// nextRecord returns the next encoded record of a batch; nil at its end.
func nextRecord(batch []byte) (record, rest []byte, err error) {
	if record, rest = shortField(batch, fieldRecord); record != nil {
		return record, rest, nil
	}
	for len(batch) > 0 {
		var f field
		if f, batch, err = nextField(batch); err != nil {
			return nil, nil, err
		}
		if f.number == fieldRecord && f.kind == protowire.BytesType {
			return f.bytes, batch, nil
		}
	}
	return nil, nil, nil
}

var errWireType = errors.New("a field has the wrong wire type")

// readRecord fills m with slices of b.
func readRecord(b []byte, m *Message) (err error) {
	if key, rest := shortField(b, fieldKey); key != nil {
		m.Key, b = key, rest
	}
	if value, rest := shortField(b, fieldValue); value != nil {
		m.Value, b = value, rest
	}
	for len(b) > 0 {
		var f field
		if f, b, err = nextField(b); err != nil {
			return err
		}
		switch {
		case f.number > fieldMoreHeaders: // of a later version
		case f.number == fieldEventTime && f.kind == protowire.VarintType:
			m.EventTime = fromEpochMillis(f.varint)
		case f.number == fieldEventTime || f.kind != protowire.BytesType:
			return errWireType
		case f.number == fieldKey:
			m.Key = f.bytes
		case f.number == fieldValue:
			m.Value = f.bytes
		default:
			h, err := readHeader(f.bytes)
			if err != nil {
				return err
			}
			if !utf8.ValidString(h.Name) || (f.number == fieldHeader && !utf8.Valid(h.Value)) {
				return errors.New("a text header is not valid UTF-8")
			}
			m.Headers = append(m.Headers, h)
		}
	}
	return nil
}

func readHeader(b []byte) (h Header, err error) {
	h.Value = []byte{}
	for len(b) > 0 {
		var f field
		if f, b, err = nextField(b); err != nil {
			return h, err
		}
		switch {
		case f.number > fieldValue:
		case f.kind != protowire.BytesType:
			return h, errWireType
		case f.number == fieldKey:
			h.Name = string(f.bytes)
		default:
			h.Value = f.bytes
		}
	}
	return h, nil
}
