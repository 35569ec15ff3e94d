package oncue

import (
	"encoding/json"
	"strings"
	"time"

	"oncue/internal/abi"
	"oncue/internal/jsonform"
)

// Message is the message in hand, until the handler returns. Its body stays with the host until
// it is asked for.
type Message struct{ handle uint32 }

// Metadata is everything about a message but its body. What is absent has its zero value.
type Metadata struct {
	ID            string // The same in every attempt: an idempotency key for effects outside.
	CorrelationID string
	ReplyTo       string
	Group         string
	GroupSequence uint32
	Priority      uint8
	Persistent    bool
	ContentType   string
	Properties    map[string]string // Of a repeated name, the last value.
	PutTime       time.Time
	Expires       time.Time
	BackoutCount  uint32 // Attempts that have failed.
	AttemptsLeft  uint32 // With this one.
	HopCount      uint8
	PutBy         string
	Size          uint64 // Of the body, in bytes.
}

// Bytes returns the body.
func (m *Message) Bytes() (body []byte) {
	abi.Call(func() {
		var list abi.List
		messageBody(m.handle, abi.Address(&list))
		body = abi.Items[byte](list)
	})
	return body
}

// Text returns the body, or a rejection if it is not UTF-8.
func (m *Message) Text() (text string, err error) {
	var result abi.Result[abi.List]
	abi.Call(func() {
		if messageText(m.handle, abi.Address(&result)); !result.Failed {
			text = result.Value.String()
		}
	})
	if result.Failed {
		return "", Reject("the body is not UTF-8")
	}
	return text, nil
}

// JSON decodes the body as [json.Unmarshal] does, or returns a rejection that says what is wrong.
// It also rejects an integer that would be rounded because it is decoded into an any.
func (m *Message) JSON(into any) error {
	text, err := m.Text()
	if err != nil {
		return err
	}
	text = strings.TrimPrefix(text, "\uFEFF")
	switch err := jsonform.Unmarshal([]byte(text), into); err.(type) {
	case nil, *json.InvalidUnmarshalError:
		// A wrong argument is not the message's fault.
		return err
	case *json.SyntaxError:
		return Reject("the body is not JSON: %w", err)
	default:
		return Reject("the body is not the expected JSON: %w", err)
	}
}

// Metadata returns everything but the body.
func (m *Message) Metadata() (about Metadata) {
	abi.Call(func() {
		var raw rawMetadata
		messageMetadata(m.handle, abi.Address(&raw))
		about = raw.convert()
	})
	return about
}

type rawMetadata struct {
	id                            abi.List
	correlationID, replyTo, group abi.Option[abi.List]
	groupSequence                 abi.Option[uint32]
	priority                      uint8
	persistent                    bool
	contentType                   abi.Option[abi.List]
	properties                    abi.List
	putTime                       int64
	expires                       abi.Option[int64]
	backoutCount, attemptsLeft    uint32
	hopCount                      uint8
	putBy                         abi.Option[abi.List]
	size                          uint64
}

// convert must run inside the abi.Call that received the metadata.
func (raw *rawMetadata) convert() Metadata {
	about := Metadata{
		ID:            raw.id.String(),
		CorrelationID: raw.correlationID.Value.String(),
		ReplyTo:       raw.replyTo.Value.String(),
		Group:         raw.group.Value.String(),
		GroupSequence: raw.groupSequence.Value,
		Priority:      raw.priority,
		Persistent:    raw.persistent,
		ContentType:   raw.contentType.Value.String(),
		Properties:    map[string]string{},
		PutTime:       time.UnixMilli(raw.putTime),
		BackoutCount:  raw.backoutCount,
		AttemptsLeft:  raw.attemptsLeft,
		HopCount:      raw.hopCount,
		PutBy:         raw.putBy.Value.String(),
		Size:          raw.size,
	}
	for _, pair := range abi.Items[abi.Pair](raw.properties) {
		about.Properties[pair.Name.String()] = pair.Value.String()
	}
	if raw.expires.IsSome {
		about.Expires = time.UnixMilli(raw.expires.Value)
	}
	return about
}

//go:wasmimport oncue:handler/types@0.1.0 [method]message.metadata
func messageMetadata(message, result uint32)

//go:wasmimport oncue:handler/types@0.1.0 [method]message.body
func messageBody(message, result uint32)

//go:wasmimport oncue:handler/types@0.1.0 [method]message.text
func messageText(message, result uint32)

//go:wasmimport oncue:handler/types@0.1.0 [resource-drop]message
func messageDrop(message uint32)
