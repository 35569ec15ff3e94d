// Package transport sends the requests of net/http through the host, to the origins of the
// manifest's grants.http. Import it for its effect:
//
//	import _ "oncue/transport"
//
// Bodies are read whole. The requests of several goroutines overlap, and a request ends when its
// context is done. An [http.Client] follows redirects, each of which must be granted too.
//
// A gzip response is decompressed under the same conditions as in [http.Transport], but this
// transport does not add Accept-Encoding to a request.
package transport

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"oncue/internal/abi"
)

// The most bytes of one read.
const readSize = 65536

// Transport is the [http.DefaultTransport] of a handler.
type Transport struct{}

func init() { http.DefaultTransport = Transport{} }

// RoundTrip implements [http.RoundTripper].
func (Transport) RoundTrip(request *http.Request) (response *http.Response, err error) {
	var body []byte
	if request.Body != nil {
		defer request.Body.Close()
		if body, err = io.ReadAll(request.Body); err != nil {
			return nil, err
		}
	}
	if err := request.Context().Err(); err != nil {
		return nil, err
	}
	outgoing, err := prepare(request, len(body))
	if err != nil {
		return nil, err
	}
	options := timeouts(request)
	sink := part(requestBody, outgoing)
	var future httpResult
	abi.Call(func() { send(outgoing, true, options, abi.Address(&future)) })
	if future.failed != 0 {
		dropOutgoingBody(sink)
		return nil, cause(future.value)
	}
	defer dropFuture(future.value)
	if err := writeBody(request.Context(), sink, string(body)); err != nil {
		return nil, err
	}
	return receive(future.value, request)
}

// result<handle, error-code>: the value is the handle or the error's case.
type httpResult struct {
	failed uint64
	value  uint32
	_      [3]uint64
}

func cause(code uint32) error {
	switch name := errorCodes[code]; {
	case name == "HTTP-request-denied":
		return errors.New("the request is denied; add its origin to grants.http")
	case strings.HasSuffix(name, "timeout"):
		return os.ErrDeadlineExceeded
	default:
		return errors.New(name)
	}
}

// part is the body or the stream of a resource, which it gives without fail the first time.
func part(take func(whole, result uint32), whole uint32) uint32 {
	var result abi.Result[uint32]
	abi.Call(func() { take(whole, abi.Address(&result)) })
	return result.Value
}

func prepare(request *http.Request, length int) (uint32, error) {
	const otherMethod = 9
	url, method, header := request.URL, cmp.Or(request.Method, "GET"), request.Header.Clone()
	if url.Scheme != "http" && url.Scheme != "https" {
		return 0, errors.New("the URL must begin with http:// or https://")
	}
	if request.Host != "" && !strings.EqualFold(request.Host, url.Host) {
		return 0, fmt.Errorf("Request.Host is %q, but a handler can send only the URL's host, %q; "+
			"clear it or change the URL", request.Host, url.Host)
	}
	if int64(length) < request.ContentLength {
		return 0, fmt.Errorf("the body has %d of the %d bytes that ContentLength declares; "+
			"create a new request and body for each attempt", length, request.ContentLength)
	}
	if len(request.Trailer) > 0 {
		return 0, errors.New("trailers are not supported; send them as headers")
	}
	for _, ofHost := range []string{"Host", "Connection", "Keep-Alive", "Transfer-Encoding"} {
		header.Del(ofHost)
	}
	if length > 0 || method == "POST" || method == "PUT" || method == "PATCH" {
		header.Set("Content-Length", strconv.Itoa(length))
	}
	fields := newFields()
	for name, values := range header {
		for _, value := range values {
			var result abi.Result[uint32]
			abi.Call(func() { appendField(fields, name, value, abi.Address(&result)) })
			if result.Failed {
				dropFields(fields)
				return 0, fmt.Errorf("header %q is not valid or not allowed", name)
			}
		}
	}
	made := newRequest(fields)
	if setMethod(made, otherMethod, method) || setScheme(made, true, url.Scheme == "https", "") ||
		setAuthority(made, true, url.Host) || setPath(made, true, url.RequestURI()) {
		dropRequest(made)
		return 0, errors.New("the method or the URL is not valid")
	}
	return made, nil
}

func timeouts(request *http.Request) uint32 {
	options := newOptions()
	if deadline, ok := request.Context().Deadline(); ok {
		// The context must expire first, so that the caller gets its error instead of the host's.
		left := int64(max(time.Until(deadline.Add(time.Second)), 1))
		setConnectTimeout(options, true, left)
		setFirstByteTimeout(options, true, left)
		setBetweenBytesTimeout(options, true, left)
	}
	return options
}

// When the other side stops reading, the response, or its error, says why.
func writeBody(ctx context.Context, sink uint32, body string) error {
	stream := part(outputStream, sink)
	var written abi.Result[uint32]
	for body != "" && !written.Failed {
		if err := await(ctx, subscribeOutput(stream)); err != nil {
			dropOutputStream(stream)
			dropOutgoingBody(sink)
			return err
		}
		abi.Call(func() {
			var room struct {
				failed bool
				bytes  uint64
			}
			if checkWrite(stream, abi.Address(&room)); room.failed {
				written.Failed = true
				return
			}
			length := min(room.bytes, uint64(len(body)))
			write(stream, body[:length], abi.Address(&written))
			body = body[length:]
		})
	}
	abi.Call(func() {
		dropOutputStream(stream)
		finish(sink, false, 0, abi.Address(&httpResult{}))
	})
	return nil
}

func receive(future uint32, request *http.Request) (*http.Response, error) {
	if err := await(request.Context(), subscribe(future)); err != nil {
		return nil, err
	}
	var awaited struct {
		_, _ uint64 // It is ready, and was not taken before.
		httpResult
	}
	abi.Call(func() { getResponse(future, abi.Address(&awaited)) })
	if awaited.failed != 0 {
		return nil, cause(awaited.value)
	}
	defer dropResponse(awaited.value)
	source := part(responseBody, awaited.value)
	body, err := readBody(request.Context(), source)
	if err != nil {
		dropIncomingBody(source)
		return nil, err
	}
	trailer, err := readTrailer(request.Context(), source)
	if err != nil {
		return nil, err
	}
	code := int(status(awaited.value))
	header, length := readFields(responseFields(awaited.value)), int64(len(body))
	if request.Method == http.MethodHead {
		if length, err = strconv.ParseInt(header.Get("Content-Length"), 10, 64); err != nil {
			length = -1
		}
	}
	response := &http.Response{
		Status:        fmt.Sprintf("%d %s", code, http.StatusText(code)),
		StatusCode:    code,
		Proto:         "HTTP/1.1",
		ProtoMajor:    1,
		ProtoMinor:    1,
		Header:        header,
		Body:          io.NopCloser(bytes.NewReader(body)),
		ContentLength: length,
		Trailer:       trailer,
		Request:       request,
	}
	if len(body) > 0 && shouldDecompress(response) {
		decompress(response)
	}
	return response, nil
}

// shouldDecompress reports whether [http.Transport] would decompress the response.
func shouldDecompress(response *http.Response) bool {
	request := response.Request
	return strings.EqualFold(response.Header.Get("Content-Encoding"), "gzip") &&
		request.Header.Get("Accept-Encoding") == "" && request.Header.Get("Range") == "" &&
		request.Method != http.MethodHead
}

// decompress replaces the body with a reader that decompresses it, or fails if it is not gzip.
func decompress(response *http.Response) {
	if reader, err := gzip.NewReader(response.Body); err == nil {
		response.Body = reader
	} else {
		response.Body = io.NopCloser(failingReader{err})
	}
	response.Header.Del("Content-Encoding")
	response.Header.Del("Content-Length")
	response.ContentLength, response.Uncompressed = -1, true
}

type failingReader struct{ err error }

func (reader failingReader) Read([]byte) (int, error) { return 0, reader.err }

func readFields(fields uint32) http.Header {
	header := http.Header{}
	defer dropFields(fields)
	abi.Call(func() {
		var list abi.List
		entries(fields, abi.Address(&list))
		for _, pair := range abi.Items[abi.Pair](list) {
			header.Add(pair.Name.String(), pair.Value.String())
		}
	})
	return header
}

func readBody(ctx context.Context, source uint32) (body []byte, err error) {
	const closed = 1
	stream := part(inputStream, source)
	defer dropInputStream(stream)
	var result abi.Result[abi.List]
	for !result.Failed {
		if err := await(ctx, subscribeInput(stream)); err != nil {
			return nil, err
		}
		var piece []byte
		abi.Call(func() {
			if read(stream, readSize, abi.Address(&result)); !result.Failed {
				piece = abi.Items[byte](result.Value)
			}
		})
		body = append(body, piece...)
	}
	if result.Cause().Case != closed {
		return nil, errors.New("the body of the response broke off")
	}
	return body, nil
}
