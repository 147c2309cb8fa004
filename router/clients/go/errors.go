package wardlock

import (
	"encoding/json"
	"errors"
	"fmt"
)

// A Code names the cause of an [Error], and is a target for [errors.Is]. Every code of the HTTP API can be used, also
// those without a constant here, such as Code("quota").
type Code string

// The codes that programs most often handle.
const (
	ErrHeld            Code = "held"             // another guard has the lock, and the call did not wait
	ErrWaitTimeout     Code = "wait-timeout"     // the lock was still busy at the context's deadline
	ErrAlreadyHeld     Code = "already-held"     // the caller would wait for a lock under which it works itself
	ErrDeadlock        Code = "deadlock"         // the wait of a serial session was part of a cycle
	ErrLost            Code = "lock-lost"        // the guard is lost: stop the work
	ErrReleased        Code = "released"         // the guard was released by its owner
	ErrNoLeader        Code = "no-leader"        // the election has no leader
	ErrNoValue         Code = "no-such-path"     // the configuration path has no value
	ErrVersionMismatch Code = "version-mismatch" // the path is not at the expected version
	ErrCompacted       Code = "compacted"        // a watch has a gap, because its events are no longer stored
	ErrRestored        Code = "restored"         // a watch has a gap, because the cluster was restored from a backup
	ErrCancelled       Code = "cancelled"        // the context was cancelled
	ErrUnavailable     Code = "unavailable"      // an outage or overload kept the call from being served; it changed nothing
	ErrOutcomeUnknown  Code = "outcome-unknown"  // the change was sent, and may have been applied
	ErrTLS             Code = "tls"              // the client or the gateway rejects the other's certificate
	ErrNoSocket        Code = "no-socket"        // the address is not a gateway, or a proxy blocks WebSockets
	ErrUnauthenticated Code = "unauthenticated"  // the token is missing, unreadable or refused
	ErrAccessDenied    Code = "access-denied"    // no rule of access control allows the call
	ErrInvalid         Code = "invalid"          // an argument or a setting is wrong
	ErrClosed          Code = "closed"           // the client, cache or watcher is closed
)

func (c Code) Error() string { return string(c) }

// An Error is a failed call or a lost guard. If a context or the network caused it, it wraps their error.
type Error struct {
	Code   Code   `json:"code"`
	Detail string `json:"detail"`
	// Status is the HTTP status, or 0 if the error arose in the client.
	Status int `json:"status"`
	// Holders are the first holders of the lock that was in the way, if the cluster has named them.
	Holders []Holder `json:"holders"`
	// CurrentVersion is the version of the path after [ErrVersionMismatch].
	CurrentVersion uint64 `json:"currentVersion"`
	// Problem is the whole problem document (RFC 9457), if the error came from the cluster.
	Problem json.RawMessage `json:"-"`

	cause error
}

func (e *Error) Error() string {
	text := fmt.Sprintf("wardlock: %s (%s)", e.Detail, e.Code)
	if _, isOurs := e.cause.(Code); e.cause != nil && !isOurs {
		text += ": " + e.cause.Error()
	}
	return text
}

// Is reports whether target is the error's code.
func (e *Error) Is(target error) bool { return target == error(e.Code) }

// Unwrap returns the error of the context or the network, if one of them is the cause.
func (e *Error) Unwrap() error { return e.cause }

func newError(code Code, cause error, format string, args ...any) *Error {
	return &Error{Code: code, Detail: fmt.Sprintf(format, args...), cause: cause}
}

func closedError() *Error { return newError(ErrClosed, nil, "the client is closed") }

// parseProblem decodes the body of a response with an error status.
func parseProblem(status int, body []byte) *Error {
	e := new(Error)
	if unmarshal(body, e) != nil || e.Code == "" {
		e = newError("internal", nil, "unexpected response with status %d: %.100q", status, body)
	}
	e.Status, e.Problem = status, body
	return e
}

// codeOf returns the code of the outermost [Error] in err, or "".
func codeOf(err error) Code {
	if err == nil {
		return "" // errors.As would cost every successful call an allocation
	}
	if e, ok := errors.AsType[*Error](err); ok {
		return e.Code
	}
	return ""
}
