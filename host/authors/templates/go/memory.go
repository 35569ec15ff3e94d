package main

import (
	"os"
	"runtime/debug"
	"strconv"
)

// The manifest's default. Only a plain program is told the real limit: when you change `memory`
// for a handler of the kit, change this too, or set GOMEMLIMIT in grants.environment.
const defaultMemory = 64 << 20

// Left alone, the collector lets the heap grow to twice what is in use, which may be past the
// manifest's memory. A quarter is kept for the program's data and for fragmentation.
func init() {
	memory, err := strconv.ParseInt(os.Getenv("ONCUE_MEMORY"), 10, 64)
	if err != nil {
		memory = defaultMemory
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(memory / 4 * 3)
	}
}
