/// PostgreSQL, through the host's connections. Statements run in the transaction of the unit of
/// work, which commits when the handler returns NULL. Results live until the handler returns.
///
///     oncue_rows_t rows;
///     ONCUE_TRY(oncue_sql(&rows, "SELECT name FROM customers WHERE id = $1", ONCUE_INTEGER(7)));
///     if (rows.count == 1) puts(oncue_field(&rows, 0, 0)->text);
///
/// If PostgreSQL rejects a statement, the error's `code` is the SQLSTATE, such as "23505". The
/// message then cannot commit, unless the statement ran between oncue_sql_begin and
/// oncue_sql_rollback. Other codes are "not-granted", "refused", "too-large" and "other".

#ifndef ONCUE_SQL_H
#define ONCUE_SQL_H

#include "oncue.h"

/// The type of a value. The order is that of `scalar` in wit/deps/oncue-sql.
typedef enum {
    ONCUE_SQL_NULL,
    ONCUE_SQL_BOOLEAN,
    ONCUE_SQL_INTEGER,
    ONCUE_SQL_FLOAT,
    ONCUE_SQL_NUMERIC,
    ONCUE_SQL_TEXT,
    ONCUE_SQL_BYTES,
    ONCUE_SQL_DATE,
    ONCUE_SQL_TIME,
    ONCUE_SQL_TIMESTAMP,
    ONCUE_SQL_TIMESTAMPTZ,
    ONCUE_SQL_UUID,
    ONCUE_SQL_JSON,
    ONCUE_SQL_ARRAY,
} oncue_sql_type_t;

/// A parameter, or one field of a row. Only the member that belongs to `type` is set.
typedef struct oncue_value {
    oncue_sql_type_t type;
    bool boolean;
    int64_t integer;
    double number;
    /// The value of every type from ONCUE_SQL_NUMERIC to ONCUE_SQL_JSON. Note that `sum` of a
    /// `bigint` is a numeric. In a result, a zero byte follows the value.
    const char *text;
    const struct oncue_value *items;
    /// The number of bytes of ONCUE_SQL_BYTES, or of items of ONCUE_SQL_ARRAY.
    size_t length;
} oncue_value_t;

/// A text is accepted for any type whose text form it has. A NULL pointer is SQL's NULL.
#define ONCUE_TEXT(value) {.type = ONCUE_SQL_TEXT, .text = (value)}
#define ONCUE_BOOL(value) {.type = ONCUE_SQL_BOOLEAN, .boolean = (value)}
#define ONCUE_INTEGER(value) {.type = ONCUE_SQL_INTEGER, .integer = (value)}
#define ONCUE_FLOAT(value) {.type = ONCUE_SQL_FLOAT, .number = (value)}
#define ONCUE_BYTES(bytes, size) {.type = ONCUE_SQL_BYTES, .text = (bytes), .length = (size)}
#define ONCUE_ITEMS(values, count) {.type = ONCUE_SQL_ARRAY, .items = (values), .length = (count)}

/// The result of a statement.
typedef struct {
    /// The names of the columns, and their number.
    const char **columns;
    size_t width;
    /// The fields, row by row, and the number of rows.
    const oncue_value_t *fields;
    size_t count;
    /// The number of rows that the statement returned, inserted, updated or deleted.
    uint64_t affected;
} oncue_rows_t;

/// Runs one statement on a database, or on the one in `grants.database` if `database` is NULL.
/// `rows` may be NULL.
ONCUE_CHECKED oncue_error_t *oncue_sql_query(const char *database, oncue_rows_t *rows,
                                             const char *statement, const oncue_value_t *parameters,
                                             size_t count);

/// Runs a statement on the default database. The parameters `$1`, `$2` and so on follow it.
#define oncue_sql(rows, ...) ONCUE_SQL_CALL(rows, __VA_ARGS__, {0})
// The last parameter only keeps the list from being empty.
#define ONCUE_SQL_CALL(rows, statement, ...)                                                       \
    oncue_sql_query(NULL, (rows), (statement), (oncue_value_t[]){__VA_ARGS__},                     \
                    sizeof((oncue_value_t[]){__VA_ARGS__}) / sizeof(oncue_value_t) - 1)

/// Returns one field of a result, counting from 0. It aborts if there is no such field.
const oncue_value_t *oncue_field(const oncue_rows_t *rows, size_t row, size_t column);

/// Opens a nested transaction. `database` may be NULL.
ONCUE_CHECKED oncue_error_t *oncue_sql_begin(const char *database);
/// Ends the innermost nested transaction, whose changes then commit with the message.
ONCUE_CHECKED oncue_error_t *oncue_sql_commit(const char *database);
/// Ends the innermost nested transaction, and discards its changes.
ONCUE_CHECKED oncue_error_t *oncue_sql_rollback(const char *database);

#endif
