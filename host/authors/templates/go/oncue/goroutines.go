package oncue

import (
	"fmt"
	"runtime"
	"strings"
	"time"
)

// Goroutines and timers run only during a call from the host. Work that is left when the handler
// returns would be dropped with the instance, or would go on inside the next message's unit of work.

const (
	// The bounds of the pause between two checks for unfinished work.
	firstPause, longestPause = 100 * time.Microsecond, 100 * time.Millisecond
	// The time before the deadline that is kept for reporting the failure.
	deadlineMargin = 50 * time.Millisecond
	// How often to yield after main, so that its goroutines reach the place where they idle.
	startupYields = 10
)

func periodicHint() string {
	if allowsPeriodicWork {
		return "if this is periodic work, drive it with a time.Ticker that main starts, because " +
			"oncue.AllowPeriodicWork covers neither time.Sleep nor a timer that is started or " +
			"reset later"
	}
	return "if main starts periodic work that no message depends on, drive it with a " +
		"time.Ticker and call oncue.AllowPeriodicWork in main"
}

var (
	// The goroutines that outlived main, by id, with the source lines at which each idles. The
	// lines are empty for a goroutine that was still starting, which may then idle anywhere.
	background = map[string]string{}
	// The timers and tickers that main left and that messages do not wait for.
	backgroundTimers   = map[pendingTimer]bool{}
	allowsPeriodicWork bool
)

// AllowPeriodicWork declares that no message depends on the timers and tickers that main leaves
// behind, such as that of a cache's janitor. Messages then commit without waiting for them. Call it
// from main.
//
// A timer that is started or reset after main has returned may hold a message's work, so messages
// still wait for it. They also wait for every [time.Sleep]. Periodic work must therefore use a
// [time.Ticker], not [time.After] or [time.Sleep] in a loop.
//
// Do not use it for a goroutine that buffers the work of messages and flushes it later. The
// instance may be dropped before the flush, and that work would be lost.
func AllowPeriodicWork() { allowsPeriodicWork = true }

type goroutine struct{ id, state, stack string }

// lines returns the file and line of each frame of the goroutine's stack.
func (g goroutine) lines() string {
	var lines strings.Builder
	for line := range strings.SplitSeq(g.stack, "\n") {
		if strings.HasPrefix(line, "\t") {
			line, _, _ = strings.Cut(line, " +0x")
			lines.WriteString(line)
		}
	}
	return lines.String()
}

// runsCleanup reports whether the goroutine is the runtime's own and is running a cleanup or a
// finalizer. Such a goroutine finishes its work without a change in [runtime.NumGoroutine].
func (g goroutine) runsCleanup() bool {
	return strings.Contains(g.stack, "\nruntime.runCleanups(") ||
		strings.Contains(g.stack, "\nruntime.runFinalizers(")
}

// noteBackground records the goroutines and timers that main and the packages' init functions left.
func noteBackground() {
	findTimerHeap()
	for yields := 0; yields < startupYields && runtime.NumGoroutine() > 1; yields++ {
		runtime.Gosched()
	}
	timers := pendingTimers()
	for _, other := range otherGoroutines() {
		// A sleeping goroutine is never idle, because a message's work may be waiting for it.
		isBusy := other.state == "runnable" || other.state == "sleep"
		if isBusy || len(timers) > 0 && !allowsPeriodicWork {
			background[other.id] = ""
		} else {
			background[other.id] = other.lines()
		}
	}
	if allowsPeriodicWork {
		for _, timer := range timers {
			backgroundTimers[timer] = true
		}
	}
}

// awaitUnfinishedWork waits until the handler's goroutines have ended, those of main are idle, and
// no timer is pending.
func awaitUnfinishedWork() error {
	var busy goroutine
	isBusy, listed := false, 0
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		if runtime.NumGoroutine() > 1 {
			runtime.Gosched()
		}
		// A timer that fires during the listing starts work that the list may lack.
		timer, hasTimer := firstUnfinishedTimer()
		// A list costs much fuel, so none is made while the handler's goroutines stay as many.
		_, isBackground := background[busy.id]
		if !isBusy || isBackground || busy.runsCleanup() || runtime.NumGoroutine() != listed {
			busy, isBusy = firstUnfinishedGoroutine()
			listed = runtime.NumGoroutine()
		}
		if !hasTimer {
			timer, hasTimer = firstUnfinishedTimer()
		}
		isLate := func() bool {
			return time.Duration(timeLeft())*time.Millisecond <= pause+deadlineMargin
		}
		switch {
		case !isBusy && !hasTimer:
			return nil
		case isBusy && isLate():
			return unfinishedGoroutine(busy)
		case !isBusy && isLate():
			return fmt.Errorf("%s at the deadline; stop the timer or cancel its context before "+
				"the handler returns, or, %s", timer.description, periodicHint())
		}
		time.Sleep(pause)
	}
}

func unfinishedGoroutine(busy goroutine) error {
	if _, isBackground := background[busy.id]; isBackground {
		return fmt.Errorf("a goroutine of main is not idle at the deadline; let it finish its work "+
			"before the handler returns, or, %s: goroutine %s", periodicHint(), busy.stack)
	}
	return fmt.Errorf("a goroutine has not ended by the deadline; wait for it or stop it "+
		"before the handler returns, or start it in main: goroutine %s", busy.stack)
}

func firstUnfinishedGoroutine() (goroutine, bool) {
	for _, other := range otherGoroutines() {
		idleLines, isBackground := background[other.id]
		isIdle := other.lines() == idleLines || idleLines == "" && other.state != "sleep"
		if !isBackground || other.state == "runnable" || !isIdle {
			return other, true
		}
	}
	return goroutine{}, false
}

func firstUnfinishedTimer() (pendingTimer, bool) {
	for _, timer := range pendingTimers() {
		if !backgroundTimers[timer] {
			return timer, true
		}
	}
	return pendingTimer{}, false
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
