package quorate

import (
	"errors"
	"fmt"
	"regexp"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// Error is a failure with a stable reason. [errors.Is] compares the reasons.
type Error struct {
	// Reason is a word from the manual's table of errors, or one of the variables below.
	Reason string
	// Message says what is wrong.
	Message string
}

var (
	// ErrNotFound means that the key does not exist.
	ErrNotFound = &Error{"NOT_FOUND", "the key does not exist"}
	// ErrConditionFailed means that the key has another revision than the write requires.
	ErrConditionFailed = &Error{"STALE_GENERATION", "the condition does not hold"}
	// ErrNoInstance means that no instance of the service can be called now.
	ErrNoInstance = &Error{"NO_INSTANCE", "no instance can be called now"}
	// ErrUnavailable means that no member responded in time.
	ErrUnavailable = &Error{"UNAVAILABLE", "no member responded in time"}
	// ErrOutcomeUnknown means that a write of a key may have taken effect.
	ErrOutcomeUnknown = &Error{"OUTCOME_UNKNOWN", "the write may have taken effect"}
	// ErrNotPropagated means that the instance is drained, but some clients may still call it.
	ErrNotPropagated = &Error{"NOT_PROPAGATED", "some clients may still call the instance"}
	// ErrClosed means that the client or the watch is closed.
	ErrClosed = &Error{"CLOSED", "the client or the watch is closed"}
)

func (e *Error) Error() string {
	return "quorate: " + e.Message + " (" + e.Reason + ")"
}

// Is reports whether target has the same reason.
func (e *Error) Is(target error) bool {
	other, ok := target.(*Error)
	return ok && other.Reason == e.Reason
}

func reasonOf(err error) string {
	if failure, ok := errors.AsType[*Error](err); ok {
		return failure.Reason
	}
	return ""
}

// needsOtherMember reports whether another member may succeed where this one has failed.
func (e *Error) needsOtherMember() bool {
	switch e.Reason {
	case "UNAVAILABLE", "NO_LEADER", "NO_QUORUM", "NOT_READY", "STOPPING", "REMOVED", "DEADLINE_EXCEEDED",
		"OUTCOME_UNKNOWN":
		return true
	}
	return false
}

func (e *Error) isTemporary() bool {
	return e.needsOtherMember() || e.Reason == "OVERLOADED" || e.Reason == "IDLE"
}

// final returns the error for a caller when the attempts have ended.
func (e *Error) final() *Error {
	if e.isTemporary() {
		return &Error{ErrUnavailable.Reason, ErrUnavailable.Message + ": " + e.Message}
	}
	return e
}

// fromStatus converts the error of a gRPC call. Without a reason, it comes from the connection or from a proxy.
func fromStatus(err error, trailer metadata.MD) *Error {
	result := status.Convert(err)
	if reasons := trailer.Get("quorate-reason"); len(reasons) > 0 {
		return &Error{reasons[0], result.Message()}
	}
	switch result.Code() {
	case codes.Unauthenticated:
		return &Error{"UNAUTHENTICATED", result.Message()}
	case codes.PermissionDenied:
		return &Error{"PERMISSION_DENIED", result.Message()}
	case codes.OutOfRange:
		return &Error{"REQUEST_TOO_LARGE", result.Message()}
	}
	return &Error{ErrUnavailable.Reason, result.Message()}
}

// checkEncoding refuses text that is not UTF-8. gRPC would report it like a broken connection.
func checkEncoding(request proto.Message) *Error {
	if _, err := proto.Marshal(request); err != nil {
		return invalid("%v", err)
	}
	return nil
}

var tokenPattern = regexp.MustCompile(`qrt_\w+`)

// invalid describes a bad setting. It hides a token that was given in place of another value.
func invalid(format string, arguments ...any) *Error {
	return &Error{"INVALID_ARGUMENT", tokenPattern.ReplaceAllString(fmt.Sprintf(format, arguments...), "qrt_…")}
}
