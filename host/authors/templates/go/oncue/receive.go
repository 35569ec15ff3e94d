package oncue

import (
	"errors"
	"iter"
	"time"

	"oncue/internal/abi"
)

// The number of messages that Browse asks the host for at a time.
const pageSize = 100

// The handles that Get and Request have returned for the current message.
var received []uint32

func receive(handle uint32) *Message {
	received = append(received, handle)
	return &Message{handle}
}

func dropReceived() {
	for _, handle := range received {
		messageDrop(handle)
	}
	received = nil
}

func refusalOf[T any](result *abi.Result[T]) error {
	return &Refusal{codes[result.Cause().Case], result.Cause().Text.String()}
}

// GetOptions select the message that [GetWith] returns. The filters are pointers, so that the empty
// correlation id of a message without one does not match every message.
type GetOptions struct {
	Wait          time.Duration // Up to a minute. No goroutine runs during the wait.
	ID            *string       // If set, only the message with this id matches.
	CorrelationID *string       // If set, only a message with this correlation id matches.
}

// Get gets a message from the handler's own queue or from one in grants.get. The message leaves its
// queue when the handler commits. Get returns nil if no message is available, or if the unit of
// work already holds max-unit messages.
func Get(queue string) (*Message, error) { return GetWith(queue, GetOptions{}) }

// GetWith is [Get] with options.
func GetWith(queue string, options GetOptions) (message *Message, err error) {
	const gotMessage = 0
	var id, correlationID string
	if options.ID != nil {
		id = *options.ID
	}
	if options.CorrelationID != nil {
		correlationID = *options.CorrelationID
	}
	abi.Call(func() {
		var result abi.Result[struct {
			kind   uint8
			handle uint32
		}]
		get(true, queue, true, milliseconds(options.Wait, true).Value, options.ID != nil, id,
			options.CorrelationID != nil, correlationID, abi.Address(&result))
		if result.Failed {
			err = refusalOf(&result)
		} else if result.Value.kind == gotMessage {
			message = receive(result.Value.handle)
		}
	})
	return message, err
}

// Browse iterates over the metadata of a queue's messages, without removing the messages. An error
// ends the iteration.
func Browse(queue string) iter.Seq2[Metadata, error] {
	return func(yield func(Metadata, error) bool) {
		for cursor, hasMore := "", true; hasMore; hasMore = cursor != "" {
			page, next, err := browsePage(queue, cursor)
			if err != nil {
				yield(Metadata{}, err)
				return
			}
			for _, metadata := range page {
				if !yield(metadata, nil) {
					return
				}
			}
			cursor = next
		}
	}
}

func browsePage(queue, cursor string) (page []Metadata, next string, err error) {
	abi.Call(func() {
		var result abi.Result[struct {
			messages abi.List
			next     abi.Option[abi.List]
		}]
		if browse(queue, cursor != "", cursor, pageSize, abi.Address(&result)); result.Failed {
			err = refusalOf(&result)
			return
		}
		for _, raw := range abi.Items[rawMetadata](result.Value.messages) {
			page = append(page, raw.convert())
		}
		next = result.Value.next.Value.String()
	})
	return page, next, err
}

// Request sends a request to a queue in grants.put, and waits up to wait (at most a minute) for the
// reply. No goroutine runs during the wait. The request is sent immediately, and a later failure of
// the handler does not undo it.
func Request(queue string, value any, wait time.Duration) (*Message, error) {
	return RequestWith(queue, value, wait, Options{})
}

// RequestWith is [Request] with options. It returns an error if ReplyTo or IdempotencyKey is set,
// because the host sets both itself.
func RequestWith(
	queue string, value any, wait time.Duration, options Options,
) (reply *Message, err error) {
	const reason = ", because the host sets its own; remove it"
	if options.ReplyTo != "" {
		return nil, errors.New("a request takes no ReplyTo" + reason)
	}
	if options.IdempotencyKey != "" {
		return nil, errors.New("a request takes no IdempotencyKey" + reason)
	}
	body, err := encode(queue, value, &options)
	if err != nil {
		return nil, err
	}
	abi.Call(func() {
		arguments := struct {
			queue   abi.List
			content abi.Variant
			options rawOptions
			wait    uint64
		}{
			abi.Text(queue), abi.Variant{Text: abi.Of(body)}, options.raw(),
			milliseconds(wait, true).Value,
		}
		var result abi.Result[uint32]
		if request(abi.Address(&arguments), abi.Address(&result)); result.Failed {
			err = refusalOf(&result)
			return
		}
		reply = receive(result.Value)
	})
	return reply, err
}

//go:wasmimport oncue:handler/queues@0.1.0 get
func get(hasQueue bool, queue string, hasWait bool, wait uint64, hasID bool, id string,
	hasCorrelationID bool, correlationID string, result uint32)

//go:wasmimport oncue:handler/queues@0.1.0 browse
func browse(queue string, hasCursor bool, cursor string, most, result uint32)

//go:wasmimport oncue:handler/queues@0.1.0 request
func request(arguments, result uint32)
