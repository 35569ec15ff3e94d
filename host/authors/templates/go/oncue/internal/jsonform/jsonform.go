// Package jsonform encodes and decodes message bodies and state values as JSON.
package jsonform

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"
)

// Marshal is [json.Marshal], but it refuses a value that is or contains a struct whose whole
// contents would be left out, a struct that loses fields through embedding or a repeated name, a
// map in which two keys have the same JSON text, or a value whose marshal method would be skipped.
func Marshal(value any) ([]byte, error) {
	text, err := json.Marshal(value)
	if err == nil && value != nil &&
		(cached(&lossyTypes, reflect.TypeOf(value), isLossyType) || suggestsLoss(text)) {
		if lost := (visited{}).findLost(reflect.ValueOf(value)); lost != nil {
			return nil, lost
		}
	}
	return text, err
}

// Unmarshal is [json.Unmarshal], but it refuses an integer that is rounded because its target is an
// interface, which holds every number as a float64.
func Unmarshal(text []byte, into any) error {
	if err := json.Unmarshal(text, into); err != nil || !hasLongNumber(text) {
		return err
	}
	rounded := map[float64]json.Number{}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	for token, err := decoder.Token(); err == nil; token, err = decoder.Token() {
		if number, is := token.(json.Number); is && !strings.ContainsAny(string(number), ".eE") {
			near, _ := number.Float64()
			if strconv.FormatFloat(near, 'f', 0, 64) != string(number) {
				rounded[near] = number
			}
		}
	}
	if len(rounded) == 0 {
		return nil
	}
	return (visited{}).findRounded(reflect.ValueOf(into), rounded)
}

// hasLongNumber reports whether text has 16 digits in a row. A float64 holds any shorter integer.
func hasLongNumber(text []byte) bool {
	digits := 0
	for _, char := range text {
		if char < '0' || char > '9' {
			digits = 0
		} else if digits++; digits == 16 {
			return true
		}
	}
	return false
}

// findRounded returns an error if an interface in value holds one of the keys of rounded.
func (seen visited) findRounded(value reflect.Value, rounded map[float64]json.Number) (err error) {
	switch value.Kind() {
	case reflect.Pointer:
		if key := (pointer{value.Type(), value.Pointer()}); !seen[key] {
			seen[key] = true
			return seen.findRounded(value.Elem(), rounded)
		}
	case reflect.Interface:
		if held := value.Elem(); held.CanFloat() && rounded[held.Float()] != "" {
			return fmt.Errorf("the integer %s would be rounded, because an any holds numbers as "+
				"float64; decode it into an int64, a json.Number or a json.RawMessage",
				rounded[held.Float()])
		}
		return seen.findRounded(value.Elem(), rounded)
	case reflect.Map, reflect.Slice, reflect.Array:
		for _, element := range value.Seq2() {
			err = cmp.Or(err, seen.findRounded(element, rounded))
		}
	case reflect.Struct:
		decoded, _ := fieldsOf(value)
		for _, field := range decoded {
			err = cmp.Or(err, seen.findRounded(field, rounded))
		}
	}
	return err
}

// These hold the results of isLossyType, checkNames, checkReceiver and marshalMethod for each type.
var lossyTypes, nameErrors, receiverErrors, marshalMethods sync.Map

// cached returns compute(kind), and stores the result for later calls.
func cached[T any](cache *sync.Map, kind reflect.Type, compute func(reflect.Type) T) T {
	stored, found := cache.Load(kind)
	if !found {
		stored = compute(kind)
		cache.Store(kind, stored)
	}
	// The assertion fails for a nil error, and then gives nil.
	result, _ := stored.(T)
	return result
}

// suggestsLoss reports whether text contains an empty object, or the character that replaces
// invalid UTF-8. Whether that character is escaped depends on the version of Go.
func suggestsLoss(text []byte) bool {
	return bytes.Contains(text, []byte("{}")) ||
		bytes.Contains(text, []byte(`\ufffd`)) || bytes.Contains(text, []byte("\ufffd"))
}

func isLossyType(kind reflect.Type) bool { return mayLose(kind) }

// mayLose reports whether a value of a type can contain a struct with an embedded field or a
// repeated JSON name, a map with custom keys, or a value whose marshal method needs a pointer.
func mayLose(kind reflect.Type, outer ...reflect.Type) bool {
	if slices.Contains(outer, kind) {
		// Searching the value is cheaper than searching types that refer to each other.
		return true
	}
	if cached(&receiverErrors, kind, checkReceiver) != nil {
		return true
	}
	switch kind.Kind() {
	case reflect.Map:
		return isCustomKey(kind.Key()) || mayLose(kind.Elem(), append(outer, kind)...)
	case reflect.Pointer, reflect.Slice, reflect.Array:
		return mayLose(kind.Elem(), append(outer, kind)...)
	case reflect.Struct:
		for index := range kind.NumField() {
			field := kind.Field(index)
			if field.Anonymous ||
				field.IsExported() && mayLose(field.Type, append(outer, kind)...) {
				return true
			}
		}
		return cached(&nameErrors, kind, checkNames) != nil
	}
	return kind.Kind() == reflect.Interface
}

// checkReceiver refuses a type whose preferred marshal method has a pointer receiver.
func checkReceiver(kind reflect.Type) error {
	wanted, used := marshalMethod(reflect.PointerTo(kind)), marshalMethod(kind)
	// The two methods for JSON are equivalent, and so are the two methods for text.
	isEquivalent := strings.Contains(used, "JSON") == strings.Contains(wanted, "JSON")
	if wanted == "" || used != "" && isEquivalent {
		return nil
	}
	return fmt.Errorf("a %v would be encoded without its %s method, which has a pointer receiver; "+
		"pass a pointer, and store pointers in maps and interfaces", kind, wanted)
}

// marshalMethod returns the name of a method that encodes a type, or "" if there is none.
func marshalMethod(kind reflect.Type) string {
	// The interface of this method cannot be imported in every version of Go.
	_, hasJSONTo := kind.MethodByName("MarshalJSONTo")
	switch {
	case kind.Implements(reflect.TypeFor[json.Marshaler]()):
		return "MarshalJSON"
	case hasJSONTo && usesV2Methods():
		return "MarshalJSONTo"
	case kind.Implements(reflect.TypeFor[encoding.TextMarshaler]()):
		return "MarshalText"
	case kind.Implements(reflect.TypeFor[encoding.TextAppender]()) && usesV2Methods():
		return "AppendText"
	}
	return ""
}

// usesV2Methods reports whether this version of Go calls AppendText and MarshalJSONTo.
func usesV2Methods() bool {
	text, _ := json.Marshal(appendProbe{})
	return string(text) != "{}"
}

type appendProbe struct{}

func (appendProbe) AppendText(text []byte) ([]byte, error) { return text, nil }

// checkAddressable applies checkReceiver to a value whose address the encoder cannot take.
func checkAddressable(value reflect.Value) error {
	if !value.IsValid() || value.CanAddr() {
		return nil
	}
	return cached(&receiverErrors, value.Type(), checkReceiver)
}

// isCustomKey reports whether a key type is anything but a string or an integer without methods.
func isCustomKey(key reflect.Type) bool {
	isInteger := reflect.Int <= key.Kind() && key.Kind() <= reflect.Uintptr
	return !isInteger && key.Kind() != reflect.String || reflect.PointerTo(key).NumMethod() > 0
}

// hasInvalidKey reports whether a map has a string key that is not valid UTF-8.
func hasInvalidKey(value reflect.Value) bool {
	if value.Type().Key().Kind() != reflect.String {
		return false
	}
	key := reflect.New(value.Type().Key()).Elem()
	for entries := value.MapRange(); entries.Next(); {
		if key.SetIterKey(entries); !utf8.ValidString(key.String()) {
			return true
		}
	}
	return false
}

// checkKeys refuses a map in which two keys have the same JSON text.
func checkKeys(value reflect.Value) error {
	keyType := value.Type().Key()
	if value.Len() < 2 || !value.CanInterface() || !isCustomKey(keyType) && !hasInvalidKey(value) {
		return nil
	}
	// The rules for keys depend on the version of Go, so the encoder itself provides the text.
	keys := reflect.MakeMap(reflect.MapOf(keyType, reflect.TypeFor[bool]()))
	for key := range value.Seq() {
		keys.SetMapIndex(key, reflect.ValueOf(true))
	}
	decoder, names := json.NewDecoder(bytes.NewReader(encode(keys))), map[string]bool{}
	for token, err := decoder.Token(); err == nil; token, err = decoder.Token() {
		if name, isName := token.(string); isName {
			if names[name] {
				return fmt.Errorf("a %v has several keys with the JSON text %q, so reading it "+
					"would lose entries; use strings of valid UTF-8 as keys", value.Type(), name)
			}
			names[name] = true
		}
	}
	return nil
}

// checkMarshaler refuses a struct that is encoded as one of its embedded fields alone, although
// another field is set. Reflection cannot tell a promoted method from the struct's own method.
func (seen visited) checkMarshaler(value reflect.Value) error {
	for value.Kind() == reflect.Pointer || value.Kind() == reflect.Interface {
		if value.Kind() == reflect.Pointer {
			key := pointer{value.Type(), value.Pointer()}
			if seen[key] {
				return nil
			}
			seen[key] = true
			defer delete(seen, key)
		}
		value = value.Elem()
	}
	if value.Kind() != reflect.Struct || !value.CanInterface() {
		return nil
	}
	for index := range value.NumField() {
		field := value.Type().Field(index)
		if !field.Anonymous || !isMarshaler(value.Field(index)) {
			continue
		}
		embedded := readable(value, index)
		lost := seen.checkMarshaler(embedded)
		if other := otherSetField(value, index); other != "" {
			lost = fmt.Errorf("a %v is encoded as its embedded %s alone, so its JSON form lacks "+
				"%s; give the embedded field a name", value.Type(), field.Name, other)
		}
		if lost != nil && isEncodingOf(encode(value), embedded) {
			return lost
		}
	}
	return nil
}

// isEncodingOf reports whether text is the JSON form or the quoted text form of value. A struct
// inherits the method for text alone if two of its embedded fields have a method for JSON.
func isEncodingOf(text []byte, value reflect.Value) bool {
	if bytes.Equal(text, encode(value)) {
		return true
	}
	if value.Kind() == reflect.Pointer && value.IsNil() || !bytes.HasPrefix(text, []byte(`"`)) {
		return false
	}
	if value.CanAddr() && value.Kind() != reflect.Pointer && value.Kind() != reflect.Interface {
		value = value.Addr()
	}
	var plain []byte
	switch held := value.Interface().(type) {
	case encoding.TextAppender:
		plain, _ = held.AppendText(nil)
	case encoding.TextMarshaler:
		plain, _ = held.MarshalText()
	default:
		return false
	}
	return bytes.Equal(text, encode(reflect.ValueOf(string(plain))))
}

// droppedField returns the name of an embedded field whose data JSON leaves out: the struct's field
// at index, or a field embedded in it. It returns "" if there is none. An unexported field is
// private, and may be left out, unless it is an error or has a marshal method.
func droppedField(value reflect.Value, index int, outer ...reflect.Type) string {
	field, held := value.Type().Field(index), reflect.Indirect(value.Field(index))
	if !field.Anonymous || field.Tag.Get("json") == "-" || !held.IsValid() || held.IsZero() ||
		slices.Contains(outer, field.Type) {
		return ""
	}
	hasMethod := cached(&marshalMethods, reflect.PointerTo(held.Type()), marshalMethod) != ""
	isData := hasMethod || implements[error](held)
	if isFlattened(field) {
		encoded, hasHiddenData := fieldsOf(held)
		isOpaque := len(encoded) == 0 && (isData || field.IsExported()) && !isLock(held.Type())
		if hasHiddenData && (hasMethod || isOpaque) {
			return field.Name
		}
		for inner := range held.NumField() {
			if name := droppedField(held, inner, append(outer, field.Type)...); name != "" {
				return name
			}
		}
	} else if isData && !field.IsExported() && !isEmbeddedStruct(field) {
		return field.Name
	}
	return ""
}

// isLock reports whether a type has state, but no data to lose.
func isLock(kind reflect.Type) bool { return kind.PkgPath() == "sync" && kind.Name() != "Map" }

// readable returns a field of a struct in a form that can be encoded even if it is unexported.
func readable(value reflect.Value, index int) reflect.Value {
	if value.Field(index).CanInterface() {
		return value.Field(index)
	}
	copied := reflect.New(value.Type()).Elem()
	copied.Set(value)
	field := copied.Field(index)
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem()
}

// otherSetField returns the name of a field, other than the one at index skipped, that holds data
// which JSON would normally include. It returns "" if there is none.
func otherSetField(value reflect.Value, skipped int) string {
	isSet := func(held reflect.Value) bool { return held.IsValid() && !held.IsZero() }
	for index := range value.NumField() {
		field, held := value.Type().Field(index), value.Field(index)
		if index == skipped || field.Tag.Get("json") == "-" || held.IsZero() {
			continue
		}
		if name := droppedField(value, index); name != "" {
			return name
		}
		if isEmbeddedStruct(field) && !isMarshaler(held) {
			if encoded, _ := fieldsOf(reflect.Indirect(held)); slices.ContainsFunc(encoded, isSet) {
				return field.Name
			}
		} else if field.IsExported() || isEmbeddedStruct(field) {
			return field.Name
		}
	}
	return ""
}

func encode(value reflect.Value) []byte {
	if value.CanAddr() {
		value = value.Addr()
	}
	text, _ := json.Marshal(value.Interface())
	return text
}

// checkNames refuses a struct in which no field takes precedence among those with one JSON name.
func checkNames(outer reflect.Type) error {
	taken, expanded := map[string]bool{}, []reflect.Type{}
	for level := []reflect.Type{outer}; len(level) > 0; {
		var next []reflect.Type
		all, tagged := map[string]int{}, map[string]int{}
		expanded = append(expanded, level...)
		for _, kind := range level {
			for index := range kind.NumField() {
				field := kind.Field(index)
				tag, held := field.Tag.Get("json"), field.Type
				if held.Kind() == reflect.Pointer {
					held = held.Elem()
				}
				if name, _, _ := strings.Cut(tag, ","); isFlattened(field) {
					if !slices.Contains(expanded, held) {
						next = append(next, held)
					}
				} else if tag != "-" && field.IsExported() {
					all[cmp.Or(name, field.Name)]++
					tagged[name]++
				}
			}
		}
		for name, count := range all {
			if count > 1 && tagged[name] != 1 && !taken[name] {
				return fmt.Errorf("a %v has %d fields named %q, so its JSON form lacks them all; "+
					"give them different json tags", outer, count, name)
			}
			taken[name] = true
		}
		level = next
	}
	return nil
}

// visited holds the pointers that have been followed, so that a cycle ends the search.
type visited map[pointer]bool

type pointer struct {
	target  reflect.Type
	address uintptr
}

// findLost returns an error for a struct or map in value that loses data in JSON, or nil.
func (seen visited) findLost(value reflect.Value) error {
	if err := checkAddressable(value); err != nil || !value.IsValid() {
		return err
	}
	if isMarshaler(value) {
		return seen.checkMarshaler(value)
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
		if value.Kind() == reflect.Map {
			if err := checkKeys(value); err != nil {
				return err
			}
		}
		// The kinds up to Complex128 are booleans and numbers.
		if held := value.Type().Elem(); held.Kind() <= reflect.Complex128 &&
			cached(&receiverErrors, held, checkReceiver) == nil {
			return nil
		}
		for _, element := range value.Seq2() {
			if lost := seen.findLost(element); lost != nil {
				return lost
			}
		}
	case reflect.Struct:
		if err := cached(&nameErrors, value.Type(), checkNames); err != nil {
			return err
		}
		encoded, hasHiddenData := fieldsOf(value)
		hasData := hasHiddenData || implements[error](value)
		if len(encoded) == 0 && hasData && !isLock(value.Type()) {
			return fmt.Errorf("a %v has no field that JSON includes, so its JSON form is {}; "+
				"export its fields, or use its text", value.Type())
		}
		for index := range value.NumField() {
			if name := droppedField(value, index); name != "" {
				return fmt.Errorf("a %v would lose its embedded %s, whose data is unexported; "+
					"use a named field that JSON can encode, or tag it `json:\"-\"`",
					value.Type(), name)
			}
		}
		for _, field := range encoded {
			if field.IsValid() && !field.IsZero() {
				if lost := seen.findLost(field); lost != nil {
					return lost
				}
			} else if lost := checkZero(field); lost != nil {
				return lost
			}
		}
	}
	return nil
}

// checkZero applies checkAddressable and checkNames to a zero value, and to the values in it.
func checkZero(value reflect.Value) error {
	if err := checkAddressable(value); err != nil {
		return err
	}
	if value.Kind() == reflect.Array && value.Len() > 0 && !isMarshaler(value) {
		return checkZero(value.Index(0))
	}
	if value.Kind() != reflect.Struct || isMarshaler(value) ||
		!cached(&lossyTypes, value.Type(), isLossyType) {
		return nil
	}
	lost := cached(&nameErrors, value.Type(), checkNames)
	encoded, _ := fieldsOf(value)
	for _, field := range encoded {
		lost = cmp.Or(lost, checkZero(field))
	}
	return lost
}

func isMarshaler(value reflect.Value) bool {
	return cached(&marshalMethods, value.Type(), marshalMethod) != "" || value.CanAddr() &&
		cached(&marshalMethods, reflect.PointerTo(value.Type()), marshalMethod) != ""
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
