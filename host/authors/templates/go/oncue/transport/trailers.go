package transport

import (
	"context"
	"net/http"

	"oncue/internal/abi"
)

//go:wasmimport wasi:http/types@0.2.12 [static]incoming-body.finish
func finishIncomingBody(body uint32) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]future-trailers.subscribe
func subscribeTrailers(future uint32) uint32

//go:wasmimport wasi:http/types@0.2.12 [method]future-trailers.get
func getTrailers(future, result uint32)

//go:wasmimport wasi:http/types@0.2.12 [resource-drop]future-trailers
func dropTrailers(future uint32)

// readTrailer consumes a body that was read to its end, and returns its trailers or nil.
func readTrailer(ctx context.Context, body uint32) (http.Header, error) {
	future := finishIncomingBody(body)
	defer dropTrailers(future)
	if err := await(ctx, subscribeTrailers(future)); err != nil {
		return nil, err
	}
	// option<result<result<option<trailers>, error-code>>>
	var awaited struct {
		_, _   uint64
		failed uint64
		tag    uint32 // The error's case, or whether there are trailers.
		fields uint32
		_      [3]uint64
	}
	abi.Call(func() { getTrailers(future, abi.Address(&awaited)) })
	if awaited.failed != 0 {
		return nil, cause(awaited.tag)
	}
	if awaited.tag == 0 {
		return nil, nil
	}
	return readFields(awaited.fields), nil
}
