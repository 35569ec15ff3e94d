package oncue

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"oncue/internal/abi"
	"oncue/internal/jsonform"
)

// Refusal is a call that the host refused. It undoes nothing unless the handler returns it.
type Refusal struct {
	Code   string // "full", "not-granted", "unknown-queue", "too-large" or "other".
	Reason string // The host's sentence, with the cure.
}

func (r *Refusal) Error() string { return r.Reason }

// The cases of `error` in wit/types.wit.
var codes = [...]string{"full", "not-granted", "unknown-queue", "too-large", "not-text", "other"}

func idOrRefusal(result *abi.Result[abi.List]) (string, error) {
	if result.Failed {
		return "", &Refusal{codes[result.Cause().Case], result.Cause().Text.String()}
	}
	return result.Value.String(), nil
}

// Options are what may be said about a message to be put. A zero value takes the queue's default.
type Options struct {
	CorrelationID  string // Ties an answer to its question.
	ReplyTo        string // The queue for answers.
	Group          string // Its members are handled in order, one at a time.
	GroupSequence  *uint32
	Priority       *uint8 // From 0 to 9; higher ones are got first.
	Persistent     *bool  // Whether it survives a restart.
	ContentType    string
	Properties     map[string]string
	Delay          time.Duration // From the commit until it may be got.
	Expiry         time.Duration // From the commit until it is dropped.
	IdempotencyKey string        // A repeat within the queue's window puts nothing.
}

// Put puts a message to a queue of the manifest's grants.put. A string or a []byte is the body as
// it is; any other value is sent as JSON.
func Put(queue string, value any) error {
	_, err := PutWith(queue, value, Options{})
	return err
}

// PutWith is [Put] with options. It returns the new message's id.
func PutWith(queue string, value any, options Options) (id string, err error) {
	return putThrough(put, queue, value, options)
}

// PutRestartingHops puts the next step of a long job. The message starts a new hop count, so the
// queue's hop-limit does not end the chain, and the handler must end it itself.
func PutRestartingHops(queue string, value any, options Options) (id string, err error) {
	return putThrough(putRestartingHops, queue, value, options)
}

// Publish publishes a message to an exchange of the manifest's grants.publish. It returns the
// number of queues that get a copy, which is 0 if no binding matches.
func Publish(exchange, routingKey string, value any, options Options) (queues int, err error) {
	body, err := encode(exchange, value, &options)
	if err != nil {
		return 0, err
	}
	abi.Call(func() {
		arguments := struct {
			exchange, routingKey abi.List
			content              abi.Variant
			options              rawOptions
		}{abi.Text(exchange), abi.Text(routingKey), abi.Variant{Text: abi.Of(body)}, options.raw()}
		var result abi.Result[uint32]
		publish(abi.Address(&arguments), abi.Address(&result))
		if result.Failed {
			err = &Refusal{codes[result.Cause().Case], result.Cause().Text.String()}
			return
		}
		queues = int(result.Value)
	})
	return queues, err
}

// encode returns the body for a value, and sets the content type if the body is JSON.
func encode(queue string, value any, options *Options) (body []byte, err error) {
	if options.Expiry < 0 {
		return nil, errors.New("the expiry of a put is negative; use 0 for the queue's default")
	}
	switch value := value.(type) {
	case string:
		body = []byte(value)
	case []byte:
		body = value
	case *Message:
		return nil, errors.New("a message is not a body; use its Forward, or put its Bytes")
	case io.Reader:
		// Its JSON form would be {}, without the contents.
		return nil, fmt.Errorf("a %T is not a body; read it first, with io.ReadAll", value)
	default:
		if body, err = jsonform.Marshal(value); err != nil {
			return nil, fmt.Errorf("put to %q: %w", queue, err)
		}
		options.ContentType = cmp.Or(options.ContentType, "application/json")
	}
	return body, nil
}

func putThrough(
	call func(arguments, result uint32), queue string, value any, options Options,
) (id string, err error) {
	body, err := encode(queue, value, &options)
	if err != nil {
		return "", err
	}
	abi.Call(func() {
		arguments := struct {
			queue   abi.List
			content abi.Variant
			options rawOptions
		}{abi.Text(queue), abi.Variant{Text: abi.Of(body)}, options.raw()}
		var result abi.Result[abi.List]
		call(abi.Address(&arguments), abi.Address(&result))
		id, err = idOrRefusal(&result)
	})
	return id, err
}

// Forward puts the message on to another queue as it is, without reading its body.
func (m *Message) Forward(queue string) (err error) {
	abi.Call(func() {
		var result abi.Result[abi.List]
		forward(m.handle, queue, abi.Address(&result))
		_, err = idOrRefusal(&result)
	})
	return err
}

// Reply puts a reply on the message's reply-to queue. It returns a rejection if there is none.
func (m *Message) Reply(value any) error {
	request := m.Metadata()
	if request.ReplyTo == "" {
		return Reject("the message has no reply-to queue")
	}
	options := Options{CorrelationID: cmp.Or(request.CorrelationID, request.ID)}
	_, err := PutWith(request.ReplyTo, value, options)
	return err
}

type rawOptions struct {
	correlationID, replyTo, group abi.Option[abi.List]
	groupSequence                 abi.Option[uint32]
	priority                      abi.Option[uint8]
	persistent                    abi.Option[bool]
	contentType                   abi.Option[abi.List]
	properties                    abi.List
	delay, expiry                 abi.Option[uint64]
	idempotencyKey                abi.Option[abi.List]
}

func (o *Options) raw() rawOptions {
	var pairs []abi.Pair
	for _, name := range slices.Sorted(maps.Keys(o.Properties)) {
		pairs = append(pairs, abi.Pair{Name: abi.Text(name), Value: abi.Text(o.Properties[name])})
	}
	return rawOptions{
		correlationID:  optionalText(o.CorrelationID),
		replyTo:        optionalText(o.ReplyTo),
		group:          optionalText(o.Group),
		groupSequence:  optional(o.GroupSequence),
		priority:       optional(o.Priority),
		persistent:     optional(o.Persistent),
		contentType:    optionalText(o.ContentType),
		properties:     abi.Of(pairs),
		delay:          milliseconds(o.Delay, o.Delay > 0),
		expiry:         milliseconds(o.Expiry, o.Expiry > 0),
		idempotencyKey: optionalText(o.IdempotencyKey),
	}
}

func optionalText(text string) abi.Option[abi.List] {
	return abi.Option[abi.List]{IsSome: text != "", Value: abi.Text(text)}
}

func optional[T any](value *T) abi.Option[T] {
	if value == nil {
		return abi.Option[T]{}
	}
	return abi.Option[T]{IsSome: true, Value: *value}
}

//go:wasmimport oncue:handler/queues@0.1.0 put
func put(arguments, result uint32)

//go:wasmimport oncue:handler/jobs@0.1.0 put-restarting-hops
func putRestartingHops(arguments, result uint32)

//go:wasmimport oncue:handler/exchanges@0.1.0 publish
func publish(arguments, result uint32)

//go:wasmimport oncue:handler/queues@0.1.0 forward
func forward(message uint32, queue string, result uint32)
