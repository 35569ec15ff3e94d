// Package oncue is the kit for handlers. All that a handler puts and stores takes effect together
// when it returns nil. Any error undoes it, and the message is tried again unless the error is one
// of [Reject].
//
// Package oncue/state keeps values between messages, and oncue/transport makes net/http work.
// Package oncue/postgres is a driver for database/sql.
// What log, log/slog and fmt print goes to the task's log.
package oncue

import (
	"errors"
	"fmt"
	"strings"
	"time"
	_ "time/tzdata" // A handler has no files.
	"unsafe"

	"oncue/internal/abi"
)

var (
	handler    func(*Message) error
	hasRunMain bool
)

// Handle names the function that handles each message. Call it once, from main, which runs before
// an instance's first message.
//
// A message commits only when the goroutines that its handler started have ended, those of main are
// idle again, and no timer is pending. Work that is unfinished at the deadline fails the message, so
// start long-lived goroutines in main. See also [AllowPeriodicWork].
func Handle(handle func(*Message) error) {
	if handler != nil {
		panic("a plugin has one handler; call oncue.Handle once")
	}
	handler = handle
}

// HandleText is [Handle] for a function that needs only [Message.Text].
func HandleText(handle func(string) error) {
	Handle(func(message *Message) error {
		text, err := message.Text()
		if err != nil {
			return err
		}
		return handle(text)
	})
}

// HandleJSON is [Handle] for a function that needs only [Message.JSON].
func HandleJSON[T any](handle func(T) error) {
	Handle(func(message *Message) error {
		var value T
		if err := message.JSON(&value); err != nil {
			return err
		}
		return handle(value)
	})
}

// The cases of `failure` in wit/types.wit.
const (
	retried = iota
	rejected
	deferred
)

type failure struct {
	error
	kind  uint64
	after abi.Option[uint64]
}

func (f *failure) Unwrap() error { return f.error }

// Reject is the error for a message that can never succeed: it is not tried again, and an operator
// reads the reason. It formats as [fmt.Errorf] does, and may be wrapped.
func Reject(format string, values ...any) error {
	return &failure{error: fmt.Errorf(format, values...), kind: rejected}
}

// RetryAfter is an error that sets the time until the next attempt, in place of the queue's.
func RetryAfter(after time.Duration, format string, values ...any) error {
	return &failure{fmt.Errorf(format, values...), retried, milliseconds(after, true)}
}

// Defer is the error for "not now": the message comes again, and no attempt is counted. If it is
// joined with another error, as by [errors.Join], the other error decides and the attempt counts.
func Defer(after time.Duration) error {
	return &failure{fmt.Errorf("deferred for %v", after), deferred, milliseconds(after, true)}
}

// failureOf returns the first failure that err wraps, or a plain retry if there is none.
func failureOf(err error) *failure {
	end := &failure{kind: retried}
	errors.As(err, &end)
	return end
}

// withoutDeferrals returns the causes of err that do not come from [Defer].
func withoutDeferrals(err error) (causes []error) {
	switch err := err.(type) {
	case nil:
		return nil
	case *failure:
		if err.kind == deferred {
			return nil
		}
	case interface{ Unwrap() error }:
		if cause := err.Unwrap(); cause != nil {
			return withoutDeferrals(cause)
		}
	case interface{ Unwrap() []error }:
		for _, cause := range err.Unwrap() {
			causes = append(causes, withoutDeferrals(cause)...)
		}
		return causes
	}
	return []error{err}
}

func milliseconds(length time.Duration, isSome bool) abi.Option[uint64] {
	return abi.Option[uint64]{IsSome: isSome, Value: (uint64(max(length, 0)) + 999_999) / 1_000_000}
}

// A component is built as a library, whose main nobody else calls.
//
//go:linkname runMain main.main
func runMain()

//go:wasmexport oncue:handler/on-message@0.1.0#handle
func onMessage(handle uint32) (address uint32) {
	abi.HandlerCalls++
	abi.Unreported = nil
	if !hasRunMain {
		hasRunMain = true
		runMain()
		noteBackgroundTimers()
	}
	if handler == nil {
		panic("no handler; call oncue.Handle in main")
	}
	err := awaitStartup()
	if err == nil {
		err = handler(&Message{handle})
	}
	if err == nil {
		err = awaitUnfinishedWork()
	}
	if err == nil {
		err = abi.Unreported
	}
	messageDrop(handle)
	dropReceived()

	var result struct {
		failed, kind uint64
		reason       abi.List
		after        abi.Option[uint64]
	}
	var reason string
	if err != nil {
		end := failureOf(err)
		if end.kind == deferred {
			// A deferral has no reason, so it would hide the errors that are joined with it.
			if others := errors.Join(withoutDeferrals(err)...); others != nil {
				end = failureOf(others)
			}
		}
		result.failed, result.kind, result.after = 1, end.kind, end.after
		reason = strings.ToValidUTF8(err.Error(), "\uFFFD")
		// Under WASI, package net simulates a network in which no server is up. Its errors
		// do not wrap their cause.
		if strings.Contains(reason, "connect: Connection refused") ||
			strings.Contains(reason, "write: Connection reset by peer") {
			reason += ` (a Go handler has no sockets; for HTTP, import _ "oncue/transport")`
		}
	}
	abi.Call(func() {
		result.reason = abi.Text(reason)
		if result.kind == deferred {
			// That case has its time where the others have their reason.
			*(*uint64)(unsafe.Pointer(&result.reason)) = result.after.Value
		}
		address = abi.Address(&result)
	})
	return address
}
