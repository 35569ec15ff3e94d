// Package state keeps values between messages, for all versions of a plugin. Changes commit with
// the message in hand.
package state

import (
	"cmp"
	"fmt"

	"oncue"
	"oncue/internal/abi"
	"oncue/internal/jsonform"
)

// Text returns the value of a key, and whether there is one.
func Text(key string) (value string, found bool, err error) {
	err = withBucket(func(bucket uint32) error {
		var result abi.Result[abi.Option[abi.List]]
		if get(bucket, key, abi.Address(&result)); !result.Failed {
			value, found = result.Value.Value.String(), result.Value.IsSome
		}
		return refusal(&result)
	})
	return value, found, err
}

// SetText stores a string.
func SetText(key, value string) error {
	return withBucket(func(bucket uint32) error {
		var result abi.Result[uint32]
		set(bucket, key, value, abi.Address(&result))
		return refusal(&result)
	})
}

// JSON decodes the value of a key. Without one, into stays as it is.
func JSON(key string, into any) error {
	text, found, err := Text(key)
	if !found {
		return err
	}
	if err := jsonform.Unmarshal([]byte(text), into); err != nil {
		return fmt.Errorf("state key %q is not the expected JSON: %w", key, err)
	}
	return nil
}

// SetJSON stores a value as JSON.
func SetJSON(key string, value any) error {
	text, err := jsonform.Marshal(value)
	if err != nil {
		return fmt.Errorf("state key %q: %w", key, err)
	}
	return SetText(key, string(text))
}

// Delete removes a key, if it is there.
func Delete(key string) error {
	return withBucket(func(bucket uint32) error {
		var result abi.Result[uint32]
		remove(bucket, key, abi.Address(&result))
		return refusal(&result)
	})
}

func withBucket(use func(bucket uint32) error) (err error) {
	abi.Call(func() {
		var bucket abi.Result[uint32]
		open("default", abi.Address(&bucket))
		if err = refusal(&bucket); err == nil {
			err = use(bucket.Value)
			drop(bucket.Value)
		}
	})
	return err
}

func refusal[T any](result *abi.Result[T]) error {
	if !result.Failed {
		return nil
	}
	reason := cmp.Or(result.Cause().Text.String(), "access to the state is denied")
	return &oncue.Refusal{Code: "other", Reason: reason}
}

//go:wasmimport wasi:keyvalue/store@0.2.0-draft2 open
func open(name string, result uint32)

//go:wasmimport wasi:keyvalue/store@0.2.0-draft2 [method]bucket.get
func get(bucket uint32, key string, result uint32)

//go:wasmimport wasi:keyvalue/store@0.2.0-draft2 [method]bucket.set
func set(bucket uint32, key, value string, result uint32)

//go:wasmimport wasi:keyvalue/store@0.2.0-draft2 [method]bucket.delete
func remove(bucket uint32, key string, result uint32)

//go:wasmimport wasi:keyvalue/store@0.2.0-draft2 [resource-drop]bucket
func drop(bucket uint32)
