package postgres

import (
	"bytes"
	"database/sql/driver"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
)

// pgx calls MarshalJSON for a json or jsonb parameter, and otherwise sends the underlying value.
// This driver does not know a parameter's SQL type, and finding out would cost round trips.

// nonJSONNumber is a number in a form that the numeric types accept and JSON does not, such as +1
// or -01. PostgreSQL therefore refuses it exactly where pgx would have called MarshalJSON.
type nonJSONNumber string

// hasOwnJSON reports whether a number or boolean has a MarshalJSON method that changes its JSON
// form. As in pgx, a Value method takes precedence.
func hasOwnJSON(value, converted any) bool {
	kind := reflect.TypeOf(value)
	if _, isValuer := value.(driver.Valuer); isValuer || kind.PkgPath() == "" {
		return false
	}
	// The method may have a pointer receiver, and the caller has removed any pointer.
	if !reflect.PointerTo(kind).Implements(reflect.TypeFor[json.Marshaler]()) {
		return false
	}
	plain, err := json.Marshal(converted)
	if err != nil {
		// JSON has no NaN or infinity, so PostgreSQL refuses those already.
		return false
	}
	pointer := reflect.New(kind)
	pointer.Elem().Set(reflect.ValueOf(value))
	own, err := json.Marshal(pointer.Interface())
	return err != nil || !bytes.Equal(own, plain)
}

// keepOutOfJSON returns converted, the underlying number or boolean of value, in a form that cannot
// be stored in place of the result of value's MarshalJSON method.
func keepOutOfJSON(value, converted any) (any, error) {
	if !hasOwnJSON(value, converted) {
		return converted, nil
	}
	var text string
	switch converted := converted.(type) {
	case int64:
		text = strconv.FormatInt(converted, 10)
	case float64:
		// A whole number keeps its ".0", so that PostgreSQL does not accept it as an integer.
		if text = strconv.FormatFloat(converted, 'f', -1, 64); !strings.Contains(text, ".") {
			text += ".0"
		}
	default:
		return nil, fmt.Errorf("the driver does not call the MarshalJSON method of %T; pass the "+
			"result of json.Marshal for a JSON column, or convert the value to bool", value)
	}
	if digits, isNegative := strings.CutPrefix(text, "-"); isNegative {
		return nonJSONNumber("-0" + digits), nil
	}
	return nonJSONNumber("+" + text), nil
}

func hasNonJSONNumber(value any) bool {
	items, _ := value.([]any)
	_, isNumber := value.(nonJSONNumber)
	return isNumber || slices.ContainsFunc(items, hasNonJSONNumber)
}

// explainNonJSONNumber adds the fix to an error that a [nonJSONNumber] may have caused.
func explainNonJSONNumber(err error, args []driver.NamedValue) error {
	const invalidTextRepresentation = "22P02"
	var refusal *Error
	if !errors.As(err, &refusal) || refusal.Code != invalidTextRepresentation ||
		!strings.Contains(refusal.Message, "json") {
		return err
	}
	for _, arg := range args {
		if hasNonJSONNumber(arg.Value) {
			refusal.Message += fmt.Sprintf("; the driver does not call the MarshalJSON method of "+
				"$%d, so pass the result of json.Marshal if that parameter is JSON", arg.Ordinal)
		}
	}
	return err
}
