package postgres

import (
	"database/sql/driver"
	"math"
	"time"
	"unicode/utf8"
	"unsafe"

	"oncue"
	"oncue/internal/abi"
)

// This file lays out the types of wit/deps/oncue-sql in the canonical ABI.

// The cases of `scalar`.
const (
	nullCase = iota
	booleanCase
	integerCase
	floatCase
	numericCase
	textCase
	bytesCase
	dateCase
	timeCase
	timestampCase
	timestamptzCase
	uuidCase
	jsonCase
)

type rawScalar struct {
	kind    uint8
	payload uint64
}

type rawValue struct {
	isArray bool
	// A rawScalar, or the list of an array. It has no padding, which Go would not copy.
	payload [2]uint64
}

type rawColumn struct {
	name abi.List
	_    uint32
}

type rawRows struct {
	columns, rows abi.List
	affected      uint64
}

type rawError struct {
	kind uint8
	// The SQLSTATE of a server error, or the reason of any other.
	text, message                           abi.List
	detail, hint, table, column, constraint abi.Option[abi.List]
}

// The cases of `error`.
var errorCodes = [...]string{"server", "not-granted", "refused", "too-large", "other"}

func (e *rawError) convert() error {
	if errorCodes[e.kind] != "server" {
		return &oncue.Refusal{Code: errorCodes[e.kind], Reason: e.text.String()}
	}
	return &Error{
		Code: e.text.String(), Message: e.message.String(),
		Detail: e.detail.Value.String(), Hint: e.hint.Value.String(),
		Table: e.table.Value.String(), Column: e.column.Value.String(),
		Constraint: e.constraint.Value.String(),
	}
}

// as returns the payload of a variant as the type of one of its cases.
func as[Case, Payload any](payload *Payload) *Case { return (*Case)(unsafe.Pointer(payload)) }

func listScalar(kind uint8, list abi.List) rawScalar {
	scalar := rawScalar{kind: kind}
	*as[abi.List](&scalar.payload) = list
	return scalar
}

func lowerScalar(value any) rawScalar {
	switch value := value.(type) {
	case bool:
		scalar := rawScalar{kind: booleanCase}
		*as[bool](&scalar.payload) = value
		return scalar
	case int64:
		return rawScalar{integerCase, uint64(value)}
	case float64:
		return rawScalar{floatCase, math.Float64bits(value)}
	case string:
		return listScalar(textCase, abi.Text(value))
	case []byte:
		return listScalar(bytesCase, abi.Of(value))
	case timestamptzText:
		return listScalar(timestamptzCase, abi.Text(string(value)))
	}
	// The function parameter returns no other value but nil.
	return rawScalar{kind: nullCase}
}

func lowerValue(value any) rawValue {
	items, isArray := value.([]any)
	lowered := rawValue{isArray: isArray}
	if !isArray {
		*as[rawScalar](&lowered.payload) = lowerScalar(value)
		return lowered
	}
	scalars := make([]rawScalar, len(items))
	for index, item := range items {
		scalars[index] = lowerScalar(item)
	}
	*as[abi.List](&lowered.payload) = abi.Of(scalars)
	return lowered
}

func (s *rawScalar) lift() any {
	list := as[abi.List](&s.payload)
	switch s.kind {
	case nullCase:
		return nil
	case booleanCase:
		return *as[bool](&s.payload)
	case integerCase:
		return int64(s.payload)
	case floatCase:
		return math.Float64frombits(s.payload)
	case bytesCase, jsonCase:
		// An empty value must not be nil, which stands for NULL.
		return append([]byte{}, abi.Items[byte](*list)...)
	case dateCase:
		return timeText{time.DateOnly, list.String()}
	case timestampCase:
		return timeText{"2006-01-02T15:04:05", list.String()}
	case timestamptzCase:
		return timeText{time.RFC3339, list.String()}
	}
	return list.String()
}

func (v *rawValue) lift() any {
	if !v.isArray {
		return as[rawScalar](&v.payload).lift()
	}
	scalars := abi.Items[rawScalar](*as[abi.List](&v.payload))
	items := make([]any, len(scalars))
	for index := range scalars {
		items[index] = scalars[index].lift()
	}
	return items
}

func (r *rawRows) lift() *rows {
	result := &rows{affected: int64(r.affected)}
	for _, column := range abi.Items[rawColumn](r.columns) {
		result.columns = append(result.columns, column.name.String())
	}
	for _, row := range abi.Items[abi.List](r.rows) {
		values := abi.Items[rawValue](row)
		fields := make([]any, len(values))
		for index := range values {
			fields[index] = values[index].lift()
		}
		result.values = append(result.values, fields)
	}
	return result
}

func query(database, text string, args []driver.NamedValue) (lifted *rows, err error) {
	if !utf8.ValidString(text) {
		return nil, errNotText
	}
	abi.Call(func() {
		values := make([]rawValue, len(args))
		for index, arg := range args {
			values[index] = lowerValue(arg.Value)
		}
		var result struct {
			failed bool
			rows   rawRows
			_      rawError // Room for the error, which begins where the rows do.
		}
		var first uint32
		if len(values) > 0 {
			first = abi.Address(&values[0])
		}
		hostQuery(database != "", database, text, first, uint32(len(values)), abi.Address(&result))
		if result.failed {
			err = as[rawError](&result.rows).convert()
			return
		}
		lifted = result.rows.lift()
	})
	return lifted, err
}

// control calls begin, commit or rollback.
func control(call func(bool, string, uint32), database string) (err error) {
	abi.Call(func() {
		var result struct {
			failed bool
			cause  rawError
		}
		if call(database != "", database, abi.Address(&result)); result.failed {
			err = result.cause.convert()
		}
	})
	return err
}

//go:wasmimport oncue:sql/postgres@0.1.0 query
func hostQuery(isNamed bool, database, statement string, values, count, result uint32)

//go:wasmimport oncue:sql/postgres@0.1.0 begin
func begin(isNamed bool, database string, result uint32)

//go:wasmimport oncue:sql/postgres@0.1.0 commit
func commit(isNamed bool, database string, result uint32)

//go:wasmimport oncue:sql/postgres@0.1.0 rollback
func rollback(isNamed bool, database string, result uint32)
