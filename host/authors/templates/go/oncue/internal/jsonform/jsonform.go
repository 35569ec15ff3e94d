// Package jsonform encodes message bodies and state values as JSON.
package jsonform

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
)

// Marshal is [json.Marshal], but it refuses a struct whose whole contents would be left out.
func Marshal(value any) ([]byte, error) {
	text, err := json.Marshal(value)
	if string(text) == "{}" && hasOnlyUnexportedFields(value) {
		return nil, fmt.Errorf("a %T has only unexported fields, so its JSON form is {}; "+
			"export its fields, or use its text", value)
	}
	return text, err
}

func hasOnlyUnexportedFields(value any) bool {
	if _, hasOwnForm := value.(json.Marshaler); hasOwnForm {
		return false
	}
	held := reflect.Indirect(reflect.ValueOf(value))
	return held.Kind() == reflect.Struct && !held.IsZero() &&
		!slices.ContainsFunc(reflect.VisibleFields(held.Type()), isEncoded)
}

// isEncoded reports whether JSON can have a field. An embedded struct is replaced by its own fields.
func isEncoded(field reflect.StructField) bool {
	held := field.Type
	if held.Kind() == reflect.Pointer {
		held = held.Elem()
	}
	isFlattened := field.Anonymous && held.Kind() == reflect.Struct && field.Tag.Get("json") == ""
	return field.IsExported() && !isFlattened
}
