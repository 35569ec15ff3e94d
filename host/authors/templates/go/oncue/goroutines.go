package oncue

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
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
	// How often to yield after main, so that its goroutines start their timers.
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
	// The goroutines that outlived main, by id, with the source lines at which each idles.
	background = map[string]string{}
	// Whether start-up has finished. From then on, background does not change.
	hasStarted bool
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

// The garbage collector's statistics, which are read only until its first cycle has ended.
var collections debug.GCStats

// hasPendingCleanup reports whether a cleanup or a finalizer is queued or running. The runtime's
// goroutines run them, and [runtime.NumGoroutine] does not count those.
func hasPendingCleanup() bool {
	// The first reading of the metrics costs much fuel, and only a collection queues cleanups.
	if collections.NumGC == 0 {
		debug.ReadGCStats(&collections)
		if collections.NumGC == 0 {
			return false
		}
	}
	counts := []metrics.Sample{
		{Name: "/gc/cleanups/queued:cleanups"}, {Name: "/gc/cleanups/executed:cleanups"},
		{Name: "/gc/finalizers/queued:finalizers"}, {Name: "/gc/finalizers/executed:finalizers"},
	}
	metrics.Read(counts)
	return counts[0].Value.Uint64() > counts[1].Value.Uint64() ||
		counts[2].Value.Uint64() > counts[3].Value.Uint64()
}

// isBlocked reports whether only another goroutine or a timer can make the goroutine continue. A
// goroutine that sleeps or waits for the garbage collector continues by itself.
func (g goroutine) isBlocked() bool {
	return g.state != "runnable" && g.state != "sleep" && !strings.Contains(g.state, "GC")
}

// noteBackgroundTimers records the periodic work that main and the packages' init functions left.
func noteBackgroundTimers() {
	findTimerHeap()
	for yields := 0; yields < startupYields && runtime.NumGoroutine() > 1; yields++ {
		runtime.Gosched()
	}
	if allowsPeriodicWork {
		for _, timer := range pendingTimers() {
			backgroundTimers[timer] = true
		}
	}
}

// awaitStartup waits until the goroutines of main are blocked and no timer is pending, and records
// where each goroutine idles. It must succeed before the first message is handled, because a
// goroutine that blocks later may be in the middle of a message's work.
func awaitStartup() error {
	if hasStarted {
		return nil
	}
	if err := awaitUnfinishedWork(); err != nil {
		return fmt.Errorf("the handler was not called, because start-up has not finished: %w", err)
	}
	hasStarted = true
	return nil
}

// awaitUnfinishedWork waits until the handler's goroutines have ended, those of main are idle, and
// no timer or cleanup is pending.
func awaitUnfinishedWork() error {
	var busy goroutine
	isBusy, listed := false, 0
	for pause := firstPause; ; pause = min(2*pause, longestPause) {
		if runtime.NumGoroutine() > 1 {
			runtime.Gosched()
		}
		// This comes first, because a cleanup may start a goroutine or a timer before it ends.
		hasCleanup := hasPendingCleanup()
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
		case !isBusy && !hasTimer && !hasCleanup:
			return nil
		case isBusy && isLate():
			return unfinishedGoroutine(busy)
		case hasCleanup && isLate():
			return fmt.Errorf("a cleanup or finalizer has not returned by the deadline; do its "+
				"work before %s returns", currentFunction())
		case !isBusy && isLate():
			return fmt.Errorf("%s at the deadline; stop the timer or cancel its context before "+
				"%s returns, or, %s", timer.description, currentFunction(), periodicHint())
		}
		time.Sleep(pause)
	}
}

// currentFunction names the function whose work the kit is waiting for.
func currentFunction() string {
	if hasStarted {
		return "the handler"
	}
	return "main"
}

func unfinishedGoroutine(busy goroutine) error {
	if strings.Contains(busy.stack, "database/sql.(*Tx).awaitDone") {
		return fmt.Errorf("a Tx is still open at the deadline; call Commit or Rollback before "+
			"%s returns", currentFunction())
	}
	if _, isBackground := background[busy.id]; isBackground {
		return fmt.Errorf("a goroutine of main is not idle at the deadline; let it finish its work "+
			"before %s returns, or, %s: goroutine %s",
			currentFunction(), periodicHint(), busy.stack)
	}
	return fmt.Errorf("a goroutine has not ended by the deadline; wait for it or stop it "+
		"before the handler returns, or start it in main: goroutine %s", busy.stack)
}

// firstUnfinishedGoroutine returns a goroutine that is not idle. During start-up, it also records
// where each goroutine is, so the list that ends start-up supplies the idle places.
func firstUnfinishedGoroutine() (goroutine, bool) {
	others := otherGoroutines()
	if !hasStarted {
		clear(background)
		for _, other := range others {
			background[other.id] = other.lines()
		}
	}
	for _, other := range others {
		idleLines, isBackground := background[other.id]
		if !isBackground || !other.isBlocked() || other.lines() != idleLines {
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
