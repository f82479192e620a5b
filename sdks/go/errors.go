package geminga

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Kind is the outcome of a failed request. Each is a target for errors.Is.
type Kind string

const (
	// ErrRefused: the server, or this SDK in its place, said no. The error has a [Reason].
	ErrRefused Kind = "refused"
	// ErrUnavailable: no server answered. Opening and reading may be tried again.
	ErrUnavailable Kind = "unavailable"
	// ErrNotSent: the message's time was over before it was sent. It is not stored, and will not be.
	ErrNotSent Kind = "not sent"
	// ErrIndeterminate: no answer came. It may have taken effect, and a message that is sent anew may be stored twice.
	ErrIndeterminate Kind = "indeterminate"
	// ErrNotHeld: the message is not this consumer's any more. Nothing happened; unless it is settled it comes again.
	ErrNotHeld Kind = "not held"
	// ErrClosed: the producer, consumer, reader or client has ended.
	ErrClosed Kind = "closed"
	// ErrDamaged: what the server sent cannot be decoded.
	ErrDamaged Kind = "damaged"
	// ErrUndecodable: a [Typed] cannot decode the message's value, and another attempt would fail too.
	ErrUndecodable Kind = "undecodable"
)

func (k Kind) Error() string { return string(k) }

// Retry says whether a failed request can be retried.
type Retry string

const (
	// RetrySafe: nothing happened, and the same request may be made again after a pause.
	RetrySafe Retry = "safe"
	// RetryNever: the same request will fail again.
	RetryNever Retry = "never"
	// RetrySameSequence: it may have happened; only the same producer name and sequences make a retry safe.
	RetrySameSequence Retry = "same_sequence"
)

// Reason is why a request was refused. A newer server may name one that has no constant here.
type Reason string

type reasonFacts struct {
	code            codes.Code
	retry           Retry
	meaning, advice string
}

func (r Reason) Error() string { return string(r) }

// Retry says whether the request can be retried; empty for a reason that this version does not know. [Error.Retry] is always set.
func (r Reason) Retry() Retry { return reasons[r].retry }

// Meaning explains it in a sentence; empty for a reason that this version does not know.
func (r Reason) Meaning() string { return reasons[r].meaning }

// Advice says what to do about it; empty for a reason that this version does not know.
func (r Reason) Advice() string { return reasons[r].advice }

// Error describes a failure. One value may be shared by many callers: do not change it.
type Error struct {
	Kind Kind
	// Reason is set for [ErrRefused] and [ErrNotHeld].
	Reason Reason
	// Message is the case in words.
	Message string
	Retry   Retry
	// RetryAfter is the pause that the server suggests, if it does.
	RetryAfter time.Duration
	// Details are the facts that came with a refusal, such as owner_address.
	Details map[string]string
	// Damage names the messages of an [ErrDamaged] behind which reading goes on.
	Damage *Damage

	// cause is a context's error, never one of ours: what is indeterminate must not pass for refused.
	cause error
	// isUnknownCall: the server does not have the method.
	isUnknownCall bool
}

// Damage names messages that cannot be decoded.
type Damage struct {
	Segment uint32
	// First and Last are offsets, both inclusive.
	First, Last uint64
	Why         string
}

func (e *Error) Error() string { return "geminga: " + e.words() }

func (e *Error) words() string {
	if e.Kind == ErrRefused {
		return string(e.Reason) + ": " + e.Message
	}
	return string(e.Kind) + ": " + e.Message
}

// Is compares with a [Kind] or a [Reason].
func (e *Error) Is(target error) bool {
	return target == e.Kind || (e.Reason != "" && target == e.Reason)
}

// Unwrap returns the context's error if that ended the wait.
func (e *Error) Unwrap() error { return e.cause }

// because is the end of another error's message; empty for nil.
func (e *Error) because() string {
	if e == nil {
		return ""
	}
	return ": " + e.words()
}

// lastCause prefers the server's last refusal to a silence, and to the refusals of the batches behind it. Either may be nil.
func lastCause(earlier, later *Error) *Error {
	if later == nil || (earlier != nil && earlier.Kind == ErrRefused && (later.Kind != ErrRefused || later.Reason == ReasonOutOfSequence)) {
		return earlier
	}
	return later
}

func (e *Error) owner() string { return e.Details["owner_address"] }

// plain keeps a nil *Error from becoming an error that is not nil.
func (e *Error) plain() error {
	if e == nil {
		return nil
	}
	return e
}

// asError is the reverse of plain.
func asError(err error) *Error {
	var failed *Error
	if err != nil && !errors.As(err, &failed) {
		return interrupted(ErrIndeterminate, err, "the request failed")
	}
	return failed
}

func failure(kind Kind, format string, args ...any) *Error {
	retry := RetryNever
	switch kind {
	case ErrUnavailable, ErrNotSent:
		retry = RetrySafe
	case ErrIndeterminate:
		retry = RetrySameSequence
	}
	return &Error{Kind: kind, Message: printable(fmt.Sprintf(format, args...)), Retry: retry}
}

func refusal(reason Reason, format string, args ...any) *Error {
	err := failure(ErrRefused, format, args...)
	err.Reason, err.Retry = reason, reason.Retry()
	return err
}

// interrupted is the error of a wait that a context ended.
func interrupted(kind Kind, cause error, what string) *Error {
	err := failure(kind, "%s: %v", what, cause)
	err.cause = cause
	return err
}

func closedError(what string) *Error { return failure(ErrClosed, "the %s has ended", what) }

func notHeld() *Error {
	err := failure(ErrNotHeld, "the message is not held by this consumer any more: it was settled, revoked, or accepted in a transaction")
	err.Reason = ReasonInvalidHandle
	return err
}

func (d Damage) asError() *Error {
	err := failure(ErrDamaged, "offsets %d to %d of segment %d cannot be decoded: %s", d.First, d.Last, d.Segment, d.Why)
	err.Damage = &d
	return err
}

// refusalInStream reads the refusal of one batch or settle.
func refusalInStream(reason, message string, retrySafe bool) *Error {
	err := refusal(Reason(printable(reason)), "%s", message)
	if err.Retry == "" {
		err.Retry = RetryNever
		if retrySafe {
			err.Retry = RetrySafe
		}
	}
	return err
}

// Answers without a reason come from the transport, or from something in between.
var reasonOfCode = map[codes.Code]Reason{
	codes.OutOfRange:         ReasonMessageTooLarge,
	codes.NotFound:           ReasonTopicNotFound,
	codes.AlreadyExists:      ReasonAlreadyExists,
	codes.PermissionDenied:   ReasonPermissionDenied,
	codes.Unauthenticated:    ReasonUnauthenticated,
	codes.InvalidArgument:    ReasonInvalidRequest,
	codes.Unimplemented:      ReasonInvalidRequest,
	codes.FailedPrecondition: ReasonInvalidRequest,
	codes.ResourceExhausted:  ReasonBusy,
}

func fromStatus(failed error) *Error {
	s := status.Convert(failed)
	err := &Error{Kind: ErrRefused, Message: printable(s.Message()), isUnknownCall: s.Code() == codes.Unimplemented}
	for _, detail := range s.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			if detail.Domain == "geminga.io" {
				err.Reason, err.Details = Reason(printable(detail.Reason)), detail.Metadata
			}
		case *errdetails.RetryInfo:
			err.RetryAfter = detail.RetryDelay.AsDuration()
		}
	}
	alike, known := reasonOfCode[s.Code()]
	switch {
	case err.Reason != "":
	case s.Code() == codes.ResourceExhausted && strings.Contains(s.Message(), "larger than max"):
		err.Reason = ReasonMessageTooLarge // our own limit: the same frame would come again
	case known:
		err.Reason = alike
	default:
		return failure(ErrUnavailable, "%s", s.Message())
	}
	switch {
	case err.Reason.Retry() != "":
		err.Retry = err.Reason.Retry()
	case known:
		err.Retry = alike.Retry()
	case s.Code() == codes.Unavailable:
		err.Retry = RetrySafe
	default:
		err.Retry = RetrySameSequence
	}
	return err
}

// printable is at most 1,000 characters, none of them a control character: a server's text goes to terminals and logs.
func printable(text string) string {
	var out strings.Builder
	count := 0
	for _, c := range text {
		if count++; count > 1000 {
			break
		}
		if unicode.IsControl(c) {
			out.WriteString(strings.Trim(strconv.QuoteRune(c), "'"))
		} else {
			out.WriteRune(c)
		}
	}
	return out.String()
}

// cannotWork reports whether another server may do better than the one of this error.
func (e *Error) cannotWork() bool {
	return e.Kind == ErrUnavailable || e.Reason == ReasonShuttingDown || e.cannotWrite()
}

// cannotWrite reports whether the server runs, but lacks its metadata store or is on standby. All others may say the same.
func (e *Error) cannotWrite() bool {
	return e.Reason == ReasonMetadataUnavailable || e.Reason == ReasonStandby
}

// needsOperator reports whether retries fail until an operator has fixed the cause.
func (e *Error) needsOperator() bool {
	return e.Reason == ReasonReadDamaged || e.Reason == ReasonNewerVersion
}

// isTooOld reports whether the server lacks the call, or its cluster the feature level for it.
func (e *Error) isTooOld() bool {
	return e.isUnknownCall || (e.Reason == ReasonInvalidRequest && e.Details["feature_level"] != "")
}
