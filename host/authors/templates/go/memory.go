package main

import (
	"os"
	"runtime/debug"
	"strconv"
)

// Left alone, the collector lets the heap grow to twice what is in use, which may be past the
// manifest's memory. A quarter is kept for the program's data and for fragmentation.
func init() {
	memory, err := strconv.ParseInt(os.Getenv("ONCUE_MEMORY"), 10, 64)
	if err == nil && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(memory / 4 * 3)
	}
}
