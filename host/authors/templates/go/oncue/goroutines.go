package oncue

import (
	"fmt"
	"runtime"
	"strings"
	"time"
)

// Goroutines run only during a call from the host. One that is left when the handler returns would
// be dropped with the instance, or would go on inside the next message's unit of work.

const (
	// The bounds of the pause between two checks for unfinished goroutines.
	firstPause, longestPause = 100 * time.Microsecond, 100 * time.Millisecond
	// The time before the deadline that is kept for reporting the failure.
	deadlineMargin = 50 * time.Millisecond
	// How often to yield after main, so that its goroutines reach the place where they idle.
	startupYields = 10
)

// The goroutines that outlived main, by id, with the state in which each idles.
var background = map[string]string{}

type goroutine struct{ id, state, stack string }

// noteBackground records the goroutines that main and the packages' init functions left.
func noteBackground() {
	for yields := 0; yields < startupYields && runtime.NumGoroutine() > 1; yields++ {
		runtime.Gosched()
	}
	for _, other := range otherGoroutines() {
		background[other.id] = other.state
	}
}

// awaitGoroutines waits until the handler's goroutines have ended and those of main are idle.
func awaitGoroutines() error {
	var busy goroutine
	listed := 0
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		if runtime.NumGoroutine() > 1 {
			runtime.Gosched()
		}
		// A list costs much fuel, so none is made while the handler's goroutines stay as many.
		if _, isBackground := background[busy.id]; isBackground || runtime.NumGoroutine() != listed {
			var found bool
			if busy, found = firstUnfinished(); !found {
				return nil
			}
			listed = runtime.NumGoroutine()
		}
		if time.Duration(timeLeft())*time.Millisecond <= pause+deadlineMargin {
			return fmt.Errorf("a goroutine has not ended by the deadline; wait for it or stop it "+
				"before the handler returns, or start it in main: goroutine %s", busy.stack)
		}
		time.Sleep(pause)
	}
}

func firstUnfinished() (goroutine, bool) {
	for _, other := range otherGoroutines() {
		idleState, isBackground := background[other.id]
		sleepsAtWork := other.state == "sleep" && idleState != "sleep"
		if !isBackground || other.state == "runnable" || sleepsAtWork {
			return other, true
		}
	}
	return goroutine{}, false
}

// otherGoroutines lists all goroutines but the caller's. The runtime offers them only as text, in
// which each begins with a line such as "goroutine 7 [chan receive, 2 minutes]:".
func otherGoroutines() []goroutine {
	if runtime.NumGoroutine() == 1 {
		return nil
	}
	dump := make([]byte, 16<<10)
	length := runtime.Stack(dump, true)
	for length == len(dump) {
		dump = make([]byte, 2*len(dump))
		length = runtime.Stack(dump, true)
	}
	var others []goroutine
	for _, stack := range strings.Split(string(dump[:length]), "\n\ngoroutine ")[1:] {
		id, _, _ := strings.Cut(stack, " ")
		_, state, _ := strings.Cut(stack, "[")
		state, _, _ = strings.Cut(state, "]")
		state, _, _ = strings.Cut(state, ",")
		others = append(others, goroutine{id, state, stack})
	}
	return others
}

//go:wasmimport oncue:handler/budget@0.1.0 time-left
func timeLeft() (milliseconds uint64)
