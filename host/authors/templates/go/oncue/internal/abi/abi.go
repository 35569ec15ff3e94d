// Package abi lays out values as the component model's canonical ABI has them, and gives the host
// memory for its answers. Go's pointers have 64 bits and the host's 32, so addresses are numbers
// here, and [Call] keeps what they point to from the collector.
package abi

import "unsafe"

// HandlerCalls counts the host's calls of the handler. Each call is one unit of work.
var HandlerCalls uint64

// Unreported is an error that cannot be returned to the handler. It fails the current call.
var Unreported error

// List is a list or a string.
type List struct{ address, length uint32 }

// Pair is a tuple of two lists.
type Pair struct{ Name, Value List }

// Option is option<T>.
type Option[T any] struct {
	IsSome bool
	Value  T
}

// Result is a result whose error is a variant with a text, and whose T is aligned to four bytes.
type Result[T any] struct {
	Failed bool
	Value  T
	_      Variant // Room for the error, which starts where Value does.
}

// Variant is a variant whose cases hold a text or nothing.
type Variant struct {
	Case uint8
	Text List
}

// Cause is the error of a result that has failed.
func (r *Result[T]) Cause() Variant { return *(*Variant)(unsafe.Pointer(&r.Value)) }

// What the host may read or has written in the current call.
var held []unsafe.Pointer

func hold(pointer unsafe.Pointer) uint32 {
	held = append(held, pointer)
	return uint32(uintptr(pointer))
}

// Address lends a value to the host.
func Address[T any](value *T) uint32 { return hold(unsafe.Pointer(value)) }

// Of lends a slice to the host.
func Of[T any](items []T) List {
	if len(items) == 0 {
		return List{}
	}
	return List{Address(&items[0]), uint32(len(items))}
}

// Text lends a string to the host.
func Text(text string) List { return Of(unsafe.Slice(unsafe.StringData(text), len(text))) }

// Items is a list from the host, without a copy.
func Items[T any](list List) []T {
	if list.length == 0 {
		return nil
	}
	return unsafe.Slice((*T)(unsafe.Add(nil, list.address)), list.length)
}

// String is a string from the host, without a copy.
func (l List) String() string { return unsafe.String(unsafe.SliceData(Items[byte](l)), l.length) }

// Call runs a function that lends values, calls the host and converts its answer. The function
// must neither block nor panic, and no [List] may outlive it.
//
// The host forbids calls to itself while it asks for memory, but Go's collector and scheduler read
// the clock. Pinning the goroutine keeps both from running.
func Call(call func()) {
	procPin()
	clear(held)
	held = held[:0]
	call()
	procUnpin()
	if allocatedPinned > collectEvery {
		allocatedPinned = 0
		hold(unsafe.Pointer(new([largeObject]byte)))
	}
}

// An allocation while pinned starts no collection, and that of a large object starts any that is
// due. So one follows after this many bytes, or a loop of calls would fill the memory with garbage.
const collectEvery, largeObject = 256 << 10, 33 << 10

var allocatedPinned uint32

//go:linkname procPin runtime.procPin
func procPin() int

//go:linkname procUnpin runtime.procUnpin
func procUnpin()

//go:wasmimport wasi_snapshot_preview1 adapter_monotonic_clock_set_paused
func pauseClock(paused bool)

//go:wasmexport cabi_realloc
func allocate(old, oldSize, _, size uint32) uint32 {
	// Near its memory limit the allocator itself reads the clock.
	pauseClock(true)
	allocatedPinned += size
	fresh := Of(make([]uint64, size/8+1)).address
	copy(Items[byte](List{fresh, size}), Items[byte](List{old, oldSize}))
	pauseClock(false)
	return fresh
}

// The WASI adapter asks for its stack and its state, a page each, before Go has a heap.
var (
	adapterPages [2][1<<16 + adapterAlignment]byte
	pagesTaken   int
)

const adapterAlignment = 16

//go:wasmexport cabi_realloc_adapter
//go:nosplit
func allocateForAdapter(_, _, _, _ uint32) uint32 {
	page := uintptr(unsafe.Pointer(&adapterPages[pagesTaken]))
	pagesTaken++
	return uint32(page+adapterAlignment-1) &^ (adapterAlignment - 1)
}
