// Package jsonform encodes message bodies and state values as JSON.
package jsonform

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

// Marshal is [json.Marshal], but it refuses a value that is or contains a struct whose whole
// contents would be left out.
func Marshal(value any) ([]byte, error) {
	text, err := json.Marshal(value)
	if bytes.Contains(text, []byte("{}")) {
		if lost := (visited{}).findLost(reflect.ValueOf(value)); lost != nil {
			return nil, fmt.Errorf("a %v has no field that JSON includes, so its JSON form is {}; "+
				"export its fields, or use its text", lost)
		}
	}
	return text, err
}

// visited holds the pointers that have been followed, so that a cycle ends the search.
type visited map[pointer]bool

type pointer struct {
	target  reflect.Type
	address uintptr
}

// findLost returns the type of a struct in value whose contents JSON leaves out, or nil.
func (seen visited) findLost(value reflect.Value) reflect.Type {
	if !value.IsValid() || implements[json.Marshaler](value) ||
		implements[encoding.TextMarshaler](value) {
		return nil
	}
	switch value.Kind() {
	case reflect.Pointer:
		if key := (pointer{value.Type(), value.Pointer()}); !seen[key] {
			seen[key] = true
			return seen.findLost(value.Elem())
		}
	case reflect.Interface:
		return seen.findLost(value.Elem())
	case reflect.Map, reflect.Slice, reflect.Array:
		for _, element := range value.Seq2() {
			if lost := seen.findLost(element); lost != nil {
				return lost
			}
		}
	case reflect.Struct:
		encoded, hasHiddenData := fieldsOf(value)
		// A lock has state, but no data to lose.
		isLock := value.Type().PkgPath() == "sync" && value.Type().Name() != "Map"
		if len(encoded) == 0 && !isLock && (hasHiddenData || implements[error](value)) {
			return value.Type()
		}
		for _, field := range encoded {
			if field.IsValid() && !field.IsZero() {
				if lost := seen.findLost(field); lost != nil {
					return lost
				}
			}
		}
	}
	return nil
}

func implements[T any](value reflect.Value) bool {
	wanted := reflect.TypeFor[T]()
	return value.Type().Implements(wanted) ||
		value.CanAddr() && reflect.PointerTo(value.Type()).Implements(wanted)
}

// fieldsOf returns the fields of a struct that JSON includes, and whether an unexported field is
// set. It ignores fields tagged `json:"-"`, because they are left out on purpose.
func fieldsOf(value reflect.Value) (encoded []reflect.Value, hasHiddenData bool) {
	fields := reflect.VisibleFields(value.Type())
	// Of two fields with the same JSON name, the less deeply embedded one is encoded.
	slices.SortStableFunc(fields, func(a, b reflect.StructField) int {
		return len(a.Index) - len(b.Index)
	})
	names := map[string]bool{}
	for _, field := range fields {
		tag := field.Tag.Get("json")
		if tag == "-" || isFlattened(field) || !isPromoted(value.Type(), field.Index) {
			continue
		}
		// The result is invalid if the field is behind a nil pointer.
		held, _ := value.FieldByIndexErr(field.Index)
		name, _, _ := strings.Cut(tag, ",")
		name = cmp.Or(name, field.Name)
		if !field.IsExported() && !isEmbeddedStruct(field) {
			hasHiddenData = hasHiddenData || held.IsValid() && !held.IsZero()
		} else if !names[name] {
			names[name] = true
			encoded = append(encoded, held)
		}
	}
	return encoded, hasHiddenData
}

// isPromoted reports whether JSON treats the field at index as a field of outer itself.
func isPromoted(outer reflect.Type, index []int) bool {
	for depth := 1; depth < len(index); depth++ {
		if !isFlattened(outer.FieldByIndex(index[:depth])) {
			return false
		}
	}
	return true
}

// isFlattened reports whether JSON replaces an embedded struct by that struct's own fields.
func isFlattened(field reflect.StructField) bool {
	name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
	return isEmbeddedStruct(field) && name == ""
}

func isEmbeddedStruct(field reflect.StructField) bool {
	held := field.Type
	if held.Kind() == reflect.Pointer {
		held = held.Elem()
	}
	return field.Anonymous && held.Kind() == reflect.Struct
}
