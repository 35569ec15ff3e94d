package oncue

import (
	"reflect"
	"runtime"
	"time"
	"unsafe"
)

// Go has no API that lists pending timers, so this file reads the runtime's timer heap. It never
// writes to it. The types mirror those in the runtime's time.go, and findTimerHeap verifies them.

type runtimeTimer struct {
	_            uintptr
	_, state     uint8
	isChannel, _ bool
	_, _         uint32
	when, period int64
	_            func(any, uintptr, int64)
	callback     any
	sequence     uintptr
	heap         *runtimeTimerHeap
}

type runtimeTimerHeap struct {
	_       uintptr
	entries []struct {
		timer *runtimeTimer
		_     int64
	}
}

// The bit of runtimeTimer.state that marks a timer as stopped, or as having no receiver.
const timerZombie = 4

// WebAssembly has one processor, so this heap holds all timers.
var timerHeap *runtimeTimerHeap

// findTimerHeap locates the heap through a timer of its own. It panics if the runtime's layout is
// not the expected one, because the kit could then commit a message whose work is not done.
func findTimerHeap() {
	probe := time.AfterFunc(time.Hour, func() {})
	timer := (*runtimeTimer)(unsafe.Add(unsafe.Pointer(probe), unsafe.Sizeof(*probe)))
	isKnown := timer.when >= int64(time.Hour) && timer.period == 0 && timer.heap != nil
	if isKnown {
		timerHeap = timer.heap
		pending := len(pendingTimers())
		probe.Stop()
		isKnown = len(pendingTimers()) == pending-1
	}
	if !isKnown {
		panic("this kit cannot read the timers of " + runtime.Version() +
			"; build with Go 1.25 to 1.27, or copy the kit from a newer `oncue new`")
	}
}

// pendingTimer identifies one start of a timer or ticker. After Reset, it compares as different.
type pendingTimer struct {
	// The pointer keeps the timer allocated, so no later timer can have the same address.
	timer *runtimeTimer
	// The time at which a timer fires. It is 0 for a ticker, whose time changes with each tick.
	when int64
	// The runtime increments this number when a timer with a channel is stopped or reset.
	sequence    uintptr
	description string
}

// pendingTimers lists the calls that time.AfterFunc has yet to make, and the timers and tickers on
// whose channel a goroutine is blocked.
func pendingTimers() []pendingTimer {
	// The runtime reorders the heap whenever the scheduler runs, which an allocation can cause.
	type snapshot struct {
		runtimeTimer
		address *runtimeTimer
	}
	var timers []snapshot
	for cap(timers) < len(timerHeap.entries) {
		timers = make([]snapshot, 0, len(timerHeap.entries))
	}
	for _, entry := range timerHeap.entries {
		timers = append(timers, snapshot{*entry.timer, entry.timer})
	}
	var pending []pendingTimer
	for _, timer := range timers {
		if timer.when == 0 || timer.state&timerZombie != 0 {
			continue
		}
		found := pendingTimer{timer: timer.address, when: timer.when, sequence: timer.sequence}
		if callback, isAfterFunc := timer.callback.(func()); isAfterFunc {
			name := runtime.FuncForPC(reflect.ValueOf(callback).Pointer()).Name()
			found.description = "time.AfterFunc has not yet called " + name
		} else if timer.isChannel && timer.period > 0 {
			found.when, found.description = 0, "a goroutine is waiting for a time.Ticker"
		} else if timer.isChannel {
			found.description = "a goroutine is waiting for a time.Timer"
		} else {
			continue
		}
		pending = append(pending, found)
	}
	return pending
}
