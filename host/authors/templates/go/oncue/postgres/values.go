package postgres

import (
	"bytes"
	"database/sql"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"strconv"
	"time"
	"unicode/utf8"
)

// timestamptzText is a parameter whose text the host must not treat as plain text.
type timestamptzText string

// timeText is a date or a timestamp from a result, with the layout that parses it.
type timeText struct{ layout, text string }

// parameter converts an argument to a value that lowerValue accepts. In addition to the types of
// database/sql, it accepts [json.RawMessage], and slices as arrays.
func parameter(value any) (any, error) {
	if inner, isWrapped := unwrap(value); isWrapped {
		return parameter(inner)
	}
	if !isList(value) {
		return scalarParameter(value)
	}
	list := reflect.ValueOf(value)
	if list.IsNil() {
		return nil, nil
	}
	items := make([]any, list.Len())
	for index := range items {
		item, err := scalarParameter(list.Index(index).Interface())
		if err != nil {
			return nil, err
		}
		items[index] = item
	}
	return items, nil
}

// isList reports whether a value is sent as an array. A slice is binary data only if its element
// type is byte itself, and not a type such as `type Status uint8`.
func isList(value any) bool {
	_, isValuer := value.(driver.Valuer)
	list := reflect.ValueOf(value)
	return !isValuer && list.Kind() == reflect.Slice && list.Type().Elem() != reflect.TypeFor[byte]()
}

// isAddress reports whether a value is a net.IP or a similar slice, without importing package net.
func isAddress(value any) bool {
	slice := reflect.ValueOf(value)
	return slice.Kind() == reflect.Slice && !slice.IsNil() && slice.Type().PkgPath() == "net"
}

var errNotText = errors.New("the text is not valid UTF-8; pass a []byte for bytea")

func scalarParameter(value any) (any, error) {
	if raw, isJSON := value.(json.RawMessage); isJSON && raw != nil {
		if !utf8.Valid(raw) {
			return nil, errNotText
		}
		// The text form of bytea has escapes, so the host must find out which type is expected.
		if bytes.ContainsRune(raw, '\\') {
			return []byte(raw), nil
		}
		// As in pgx, a text column accepts the document too.
		return string(raw), nil
	}
	// database/sql would send the nanoseconds, which PostgreSQL reads as an interval in seconds.
	if duration, isDuration := value.(time.Duration); isDuration {
		return fmt.Sprintf("%.6f seconds", duration.Truncate(time.Microsecond).Seconds()), nil
	}
	if inner, isWrapped := unwrap(value); isWrapped {
		return scalarParameter(inner)
	}
	if isList(value) {
		return nil, errors.New("an array parameter has several dimensions; pass its text form")
	}
	if isAddress(value) {
		return nil, fmt.Errorf("a %T would be sent as raw bytes; pass the result of its String "+
			"method, or convert it to []byte for bytea", value)
	}
	converted, err := driver.DefaultParameterConverter.ConvertValue(value)
	if err != nil {
		return nil, err
	}
	switch converted := converted.(type) {
	case nil, bool, int64:
	case float64:
		// Widening has turned a float32 of 19.99 into 19.989999771118164.
		given := reflect.ValueOf(value)
		if given.Kind() == reflect.Float32 && given.Float() == converted {
			return strconv.ParseFloat(strconv.FormatFloat(converted, 'g', -1, 32), 64)
		}
	case string:
		if !utf8.ValidString(converted) {
			return nil, errNotText
		}
	case []byte:
		if converted == nil {
			return nil, nil
		}
	case time.Time:
		layout := "2006-01-02T15:04:05.999999Z07:00"
		if _, offset := converted.Zone(); offset%60 != 0 {
			layout += ":00" // The offsets of historical dates have seconds.
		}
		return timestamptzText(converted.Format(layout)), nil
	default:
		return nil, fmt.Errorf("the type %T is not supported; pass its text form", converted)
	}
	return converted, nil
}

// unwrap returns the content of a pointer or a [sql.Null], whose type database/sql would lose.
func unwrap(value any) (inner any, isWrapped bool) {
	switch value := value.(type) {
	case sql.Null[time.Duration]:
		return value.V, value.Valid
	case sql.Null[float32]:
		return value.V, value.Valid
	case *sql.Null[time.Duration], *sql.Null[float32]:
	case driver.Valuer:
		return nil, false
	}
	if pointer := reflect.ValueOf(value); pointer.Kind() == reflect.Pointer && !pointer.IsNil() {
		return pointer.Elem().Interface(), true
	}
	return nil, false
}

// parseTimes converts dates and timestamps to [time.Time]. A value such as "infinity", which a Time
// cannot hold, remains a string.
func parseTimes(field any) any {
	switch field := field.(type) {
	case timeText:
		if parsed, err := time.Parse(field.layout, field.text); err == nil {
			return parsed
		}
		return field.text
	case []any:
		for index, item := range field {
			field[index] = parseTimes(item)
		}
	}
	return field
}

// Array returns a destination that scans an array column into a slice. An array that contains NULL
// needs an element type such as *string or [sql.NullString].
func Array[T any](into *[]T) sql.Scanner { return arrayScanner[T]{into} }

type arrayScanner[T any] struct{ into *[]T }

func (a arrayScanner[T]) Scan(source any) error {
	if source == nil {
		*a.into = nil
		return nil
	}
	items, isArray := source.([]any)
	if !isArray {
		return fmt.Errorf("the column is a %T, not an array of one dimension", source)
	}
	slice := make([]T, len(items))
	for index, item := range items {
		if err := scanItem(&slice[index], item); err != nil {
			return fmt.Errorf("array element %d: %w", index+1, err)
		}
	}
	*a.into = slice
	return nil
}

func scanItem[T any](into *T, item any) error {
	if scanner, isScanner := any(into).(sql.Scanner); isScanner {
		return scanner.Scan(item)
	}
	kind := reflect.TypeFor[T]().Kind()
	if item == nil && kind != reflect.Pointer && kind != reflect.Interface && kind != reflect.Slice {
		return fmt.Errorf("NULL does not fit %T", *into)
	}
	var converted sql.Null[T]
	err := converted.Scan(item)
	*into = converted.V
	return err
}
