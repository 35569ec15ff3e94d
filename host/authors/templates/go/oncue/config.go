package oncue

import "oncue/internal/abi"

// Config returns a value of the manifest's [process.config], or a granted secret.
func Config(name string) (value string, found bool, err error) {
	abi.Call(func() {
		var result abi.Result[abi.Option[abi.List]]
		if configGet(name, abi.Address(&result)); result.Failed {
			err = &Refusal{"other", result.Cause().Text.String()}
			return
		}
		value, found = result.Value.Value.String(), result.Value.IsSome
	})
	return value, found, err
}

//go:wasmimport wasi:config/store@0.2.0-rc.1 get
func configGet(name string, result uint32)
