// Package postgres is a database/sql driver for the databases that the process is granted.
// Statements run in the transaction of the unit of work, which commits when the handler returns
// nil. A [sql.Tx] is a nested transaction within it.
//
//	var db = postgres.Open("")
//
//	_, err := db.Exec("INSERT INTO orders VALUES ($1, $2)", order.ID, order.Amount)
//
// After a statement fails, the message cannot commit unless the statement ran in a Tx that is
// rolled back. The driver is also registered as "oncue", for libraries that call [sql.Open].
package postgres

import (
	"bytes"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"sync"
	"time"

	"oncue/internal/abi"
)

func init() { sql.Register("oncue", Driver{}) }

// Open returns a database by name, or the one in grants.database if the name is empty. Call it from
// main or for a package's variable. A [sql.DB] runs a goroutine until it is closed, and a message
// does not commit while a goroutine of its handler is running.
func Open(name string) *sql.DB { return sql.OpenDB(connector(name)) }

// Error is an error that PostgreSQL reported.
type Error struct {
	Code                      string // The SQLSTATE, such as "23505" for a unique violation.
	Message, Detail, Hint     string
	Table, Column, Constraint string
}

func (e *Error) Error() string { return fmt.Sprintf("%s (SQLSTATE %s)", e.Message, e.Code) }

// SQLState returns the SQLSTATE, as the errors of pgx and lib/pq do.
func (e *Error) SQLState() string { return e.Code }

// Driver implements [driver.Driver]. The data source name is the name of a database.
type Driver struct{}

// Open implements [driver.Driver].
func (Driver) Open(name string) (driver.Conn, error) { return &conn{database: name}, nil }

type connector string

func (c connector) Connect(context.Context) (driver.Conn, error) { return Driver{}.Open(string(c)) }
func (connector) Driver() driver.Driver                          { return Driver{} }

// conn is a view of the host's one transaction on a database. It holds no connection of its own.
type conn struct {
	database string
	settings []setting // The session settings that this connection has made.
}

// mayShare reports whether c may use the named database. The empty name may stand for any database.
func (c *conn) mayShare(database string) bool {
	return database == c.database || database == "" || c.database == ""
}

// The connections that have an open Tx.
var inTransaction = map[*conn]bool{}

// sessionLock makes a check of inTransaction atomic with the host call that follows it. Any
// allocation between the two can start the garbage collector, which lets other goroutines run.
var sessionLock sync.Mutex

var errOverlap = errors.New("a Tx is open on this database, and its rollback would also undo " +
	"this call; use the Tx, or end it first (if these are two databases, open both by name)")

// checkOverlap refuses a call that would silently become part of another connection's Tx.
func (c *conn) checkOverlap() error {
	for other := range inTransaction {
		if other != c && c.mayShare(other.database) {
			return errOverlap
		}
	}
	return nil
}

// checkSavepoint refuses a savepoint outside a Tx, as PostgreSQL does. A rollback to that savepoint
// would also undo the work of other connections.
func (c *conn) checkSavepoint(text string) error {
	const keyword = "savepoint"
	text = withoutLeadingComments(text)
	if inTransaction[c] || !isOneOf(text[:min(len(text), len(keyword))], keyword) {
		return nil
	}
	return &Error{Code: "25P01", Message: "SAVEPOINT can only be used in a Tx; call Begin first"}
}

// contextError also reads the clock, because a context's timer cannot fire during a host call.
func contextError(ctx context.Context) error {
	if deadline, isSet := ctx.Deadline(); isSet && ctx.Err() == nil && time.Until(deadline) <= 0 {
		return context.DeadlineExceeded
	}
	return ctx.Err()
}

const abortLateStatement = "DO $$BEGIN RAISE query_canceled USING " +
	"MESSAGE = 'a statement exceeded the deadline of its context'; END$$"

func (c *conn) run(ctx context.Context, text string, args []driver.NamedValue) (*rows, error) {
	sessionLock.Lock()
	defer sessionLock.Unlock()
	if err := contextError(ctx); err != nil {
		return nil, err
	}
	if err := c.checkOverlap(); err != nil {
		return nil, err
	}
	if err := c.checkSavepoint(text); err != nil {
		return nil, err
	}
	changes := settingChanges(text, args)
	if err := c.checkSettings(changes); err != nil && (len(changes) == 0 || mayUseTables(text)) {
		return nil, err
	}
	result, err := query(c.database, text, args)
	if err != nil {
		return nil, err
	}
	if err := contextError(ctx); err != nil {
		// The statement could not be interrupted. Abort the transaction as a cancellation would,
		// so that a statement which is reported as failed cannot commit.
		_, _ = query(c.database, abortLateStatement, nil)
		return nil, err
	}
	for _, change := range changes {
		c.recordSetting(change)
	}
	return result, nil
}

func (c *conn) QueryContext(
	ctx context.Context, text string, args []driver.NamedValue,
) (driver.Rows, error) {
	result, err := c.run(ctx, text, args)
	if err != nil {
		return nil, err
	}
	return result, nil
}

func (c *conn) ExecContext(
	ctx context.Context, text string, args []driver.NamedValue,
) (driver.Result, error) {
	result, err := c.run(ctx, text, args)
	if err != nil {
		return nil, err
	}
	return driver.RowsAffected(result.affected), nil
}

func (c *conn) CheckNamedValue(arg *driver.NamedValue) (err error) {
	if arg.Name != "" {
		return errors.New("PostgreSQL has no named parameters; use $1, $2 and so on")
	}
	arg.Value, err = parameter(arg.Value)
	return err
}

func (c *conn) Prepare(text string) (driver.Stmt, error) { return statement{c, text}, nil }
func (c *conn) Close() error                             { return nil }

// Begin opens a nested transaction. Because conn has no BeginTx, database/sql refuses an isolation
// level and read-only mode, which a nested transaction cannot have.
func (c *conn) Begin() (driver.Tx, error) {
	sessionLock.Lock()
	defer sessionLock.Unlock()
	if err := c.checkOverlap(); err != nil {
		return nil, err
	}
	if err := control(begin, c.database); err != nil {
		return nil, err
	}
	inTransaction[c] = true
	return transaction{c, c.settings, c.sharedSettings()}, nil
}

type transaction struct {
	conn *conn
	// The settings that a rollback restores.
	ownBefore, sharedBefore []setting
}

func (t transaction) Commit() error {
	sessionLock.Lock()
	defer sessionLock.Unlock()
	// After a failed statement the commit fails too, and database/sql then allows no Rollback.
	if err := control(commit, t.conn.database); err != nil {
		return errors.Join(err, t.undo())
	}
	delete(inTransaction, t.conn)
	return nil
}

var errAbandoned = errors.New("a Tx was rolled back because its context ended; call Commit or " +
	"Rollback before the context is cancelled or times out")

func (t transaction) Rollback() error {
	// When a context ends, as after "defer cancel()", database/sql rolls back from this goroutine.
	if bytes.Contains(debug.Stack(), []byte("database/sql.(*Tx).awaitDone")) {
		abi.Unreported = errAbandoned
	}
	sessionLock.Lock()
	defer sessionLock.Unlock()
	return t.undo()
}

// undo rolls back the transaction. The caller must hold sessionLock.
func (t transaction) undo() error {
	delete(inTransaction, t.conn)
	t.restoreSettings()
	return control(rollback, t.conn.database)
}

// statement is prepared by the host each time that it runs.
type statement struct {
	conn *conn
	text string
}

var errNoContext = errors.New("call the statement through database/sql")

func (statement) Close() error                               { return nil }
func (statement) NumInput() int                              { return -1 }
func (statement) Exec([]driver.Value) (driver.Result, error) { return nil, errNoContext }
func (statement) Query([]driver.Value) (driver.Rows, error)  { return nil, errNoContext }

func (s statement) ExecContext(c context.Context, args []driver.NamedValue) (driver.Result, error) {
	return s.conn.ExecContext(c, s.text, args)
}

func (s statement) QueryContext(c context.Context, args []driver.NamedValue) (driver.Rows, error) {
	return s.conn.QueryContext(c, s.text, args)
}

// rows is a complete result.
type rows struct {
	columns  []string
	values   [][]any
	current  []any // The row that ScanColumn reads.
	affected int64
}

func (r *rows) Columns() []string { return r.columns }
func (r *rows) Close() error      { return nil }

func (r *rows) Next(into []driver.Value) error {
	if len(r.values) == 0 {
		return io.EOF
	}
	for index, field := range r.values[0] {
		into[index] = parseTimes(field)
	}
	r.values = r.values[1:]
	return nil
}
