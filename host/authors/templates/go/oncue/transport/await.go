package transport

import (
	"context"
	"runtime"
	"time"
)

// The bounds of the pause between two checks of a pollable. Each pause is an eighth longer than the
// previous one, so checking adds about an eighth to the time of a request at most.
const firstPause, longestPause = 200 * time.Microsecond, 10 * time.Millisecond

// await waits until a pollable is ready or the context is done, and then drops the pollable.
//
// Blocking in the host stops all goroutines, and Go's scheduler cannot wait for a pollable. So if
// anything else could run meanwhile, await checks the pollable between sleeps.
func await(ctx context.Context, pollable uint32) error {
	defer dropPollable(pollable)
	for pause := firstPause; !isReady(pollable); pause = min(pause+pause/8, longestPause) {
		if err := ctx.Err(); err != nil {
			return err
		}
		if runtime.NumGoroutine() == 1 && ctx.Done() == nil {
			block(pollable)
			break
		}
		time.Sleep(pause)
	}
	return nil
}
