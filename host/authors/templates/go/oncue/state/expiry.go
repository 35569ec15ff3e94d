package state

import (
	"fmt"
	"time"

	"oncue"
	"oncue/internal/abi"
	"oncue/internal/jsonform"
)

// The index of `too-large` among the cases of `error` in wit/types.wit.
const tooLarge = 3

// SetTextExpiring stores a string that expires after ttl.
func SetTextExpiring(key, value string, ttl time.Duration) (err error) {
	if ttl <= 0 {
		return fmt.Errorf("state key %q: the time to live is %v, but must be positive", key, ttl)
	}
	abi.Call(func() {
		var result abi.Result[uint32]
		milliseconds := (uint64(ttl) + 999_999) / 1_000_000
		if setExpiring(key, value, milliseconds, abi.Address(&result)); result.Failed {
			code := "other"
			if result.Cause().Case == tooLarge {
				code = "too-large"
			}
			err = &oncue.Refusal{Code: code, Reason: result.Cause().Text.String()}
		}
	})
	return err
}

// SetJSONExpiring stores a value as JSON that expires after ttl.
func SetJSONExpiring(key string, value any, ttl time.Duration) error {
	text, err := jsonform.Marshal(value)
	if err != nil {
		return fmt.Errorf("state key %q: %w", key, err)
	}
	return SetTextExpiring(key, string(text), ttl)
}

//go:wasmimport oncue:handler/state-expiry@0.1.0 set-expiring
func setExpiring(key, value string, ttl uint64, result uint32)
