// The interface oncue:sql/postgres, declared in the layout of the canonical ABI.

#include "sql.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

// A list or a string.
typedef struct {
    void *items;
    size_t length;
} list_t;

typedef struct {
    bool is_some;
    list_t text;
} maybe_text_t;

typedef struct {
    uint8_t type;
    union {
        bool boolean;
        int64_t integer;
        double number;
        list_t text;
    };
} scalar_t;

typedef struct {
    bool is_array;
    union {
        scalar_t single;
        list_t array;
    };
} value_t;

typedef struct {
    list_t name;
    uint32_t type_oid;
} column_t;

enum { SERVER_ERROR = 0, OPTIONAL_ERROR_FIELDS = 5 };

typedef struct {
    uint8_t kind;
    // The SQLSTATE of a server error, or the reason of any other.
    list_t text;
    list_t message;
    maybe_text_t optional[OPTIONAL_ERROR_FIELDS];
} failure_t;

typedef struct {
    list_t columns, rows;
    uint64_t affected;
} rows_t;

typedef struct {
    bool failed;
    union {
        rows_t rows;
        failure_t failure;
    };
} query_result_t;

typedef struct {
    bool failed;
    failure_t failure;
} control_result_t;

typedef void control_t(bool, const char *, size_t, control_result_t *);

#define POSTGRES(name) __attribute__((import_module("oncue:sql/postgres@0.1.0"), import_name(name)))

POSTGRES("query")
void oncue_host_query(bool, const char *, size_t, const char *, size_t, const value_t *, size_t,
                      query_result_t *);
POSTGRES("begin") control_t oncue_host_begin;
POSTGRES("commit") control_t oncue_host_commit;
POSTGRES("rollback") control_t oncue_host_rollback;

static size_t length_of(const char *text) { return text == NULL ? 0 : strlen(text); }

// An empty list from the host has no allocation.
static void release(list_t list) {
    if (list.length > 0) free(list.items);
}

// Moves a string from the host into the kit's memory.
static const char *take(list_t text) {
    char *copy = oncue_alloc(text.length + 1);
    if (text.length > 0) memcpy(copy, text.items, text.length);
    release(text);
    return copy;
}

static oncue_error_t *take_error(const failure_t *failure) {
    static const char *const CODES[] = {NULL, "not-granted", "refused", "too-large", "other"};
    oncue_error_t *error = oncue_alloc(sizeof *error);
    if (failure->kind != SERVER_ERROR) {
        error->code = CODES[failure->kind];
        error->reason = take(failure->text);
        return error;
    }
    error->code = take(failure->text);
    error->reason = oncue_format("%s (SQLSTATE %s)", take(failure->message), error->code);
    for (size_t at = 0; at < OPTIONAL_ERROR_FIELDS; at++) {
        if (failure->optional[at].is_some) release(failure->optional[at].text);
    }
    return error;
}

static scalar_t lend_scalar(const oncue_value_t *value) {
    scalar_t scalar = {.type = (uint8_t)value->type};
    if (value->type == ONCUE_SQL_BOOLEAN) {
        scalar.boolean = value->boolean;
    } else if (value->type == ONCUE_SQL_INTEGER) {
        scalar.integer = value->integer;
    } else if (value->type == ONCUE_SQL_FLOAT) {
        scalar.number = value->number;
    } else if (value->text == NULL) {
        scalar.type = ONCUE_SQL_NULL;
    } else {
        const size_t length = value->type == ONCUE_SQL_BYTES ? value->length : strlen(value->text);
        scalar.text = (list_t){(void *)value->text, length};
    }
    return scalar;
}

static oncue_error_t *lend_value(const oncue_value_t *value, value_t *lent) {
    lent->is_array = value->type == ONCUE_SQL_ARRAY;
    if (!lent->is_array) {
        lent->single = lend_scalar(value);
        return NULL;
    }
    scalar_t *items = oncue_alloc(value->length * sizeof *items);
    for (size_t at = 0; at < value->length; at++) {
        if (value->items[at].type == ONCUE_SQL_ARRAY) {
            return oncue_retry(0, "an array parameter has several dimensions; pass its text form");
        }
        items[at] = lend_scalar(&value->items[at]);
    }
    lent->array = (list_t){items, value->length};
    return NULL;
}

static oncue_value_t take_scalar(const scalar_t *scalar) {
    oncue_value_t value = {.type = (oncue_sql_type_t)scalar->type};
    if (value.type == ONCUE_SQL_BOOLEAN) {
        value.boolean = scalar->boolean;
    } else if (value.type == ONCUE_SQL_INTEGER) {
        value.integer = scalar->integer;
    } else if (value.type == ONCUE_SQL_FLOAT) {
        value.number = scalar->number;
    } else if (value.type != ONCUE_SQL_NULL) {
        value.length = scalar->text.length;
        value.text = take(scalar->text);
    }
    return value;
}

static oncue_value_t take_value(const value_t *value) {
    if (!value->is_array) return take_scalar(&value->single);
    const scalar_t *scalars = value->array.items;
    oncue_value_t *items = oncue_alloc(value->array.length * sizeof *items);
    for (size_t at = 0; at < value->array.length; at++) items[at] = take_scalar(&scalars[at]);
    release(value->array);
    return (oncue_value_t)ONCUE_ITEMS(items, value->array.length);
}

static oncue_rows_t take_rows(const rows_t *found) {
    const size_t width = found->columns.length, count = found->rows.length;
    const column_t *columns = found->columns.items;
    const char **names = (const char **)oncue_alloc(width * sizeof *names);
    for (size_t at = 0; at < width; at++) names[at] = take(columns[at].name);
    const list_t *rows = found->rows.items;
    oncue_value_t *fields = oncue_alloc(count * width * sizeof *fields);
    for (size_t row = 0; row < count; row++) {
        const value_t *values = rows[row].items;
        for (size_t at = 0; at < width; at++) fields[row * width + at] = take_value(&values[at]);
        release(rows[row]);
    }
    release(found->columns);
    release(found->rows);
    return (oncue_rows_t){names, width, fields, count, found->affected};
}

oncue_error_t *oncue_sql_query(const char *database, oncue_rows_t *rows, const char *statement,
                               const oncue_value_t *parameters, size_t count) {
    if (statement == NULL) return oncue_retry(0, "the SQL statement is NULL");
    value_t *values = oncue_alloc(count * sizeof *values);
    for (size_t at = 0; at < count; at++) ONCUE_TRY(lend_value(&parameters[at], &values[at]));
    query_result_t result;
    oncue_host_query(database != NULL, database, length_of(database), statement, strlen(statement),
                     values, count, &result);
    if (result.failed) return take_error(&result.failure);
    const oncue_rows_t taken = take_rows(&result.rows);
    if (rows != NULL) *rows = taken;
    return NULL;
}

const oncue_value_t *oncue_field(const oncue_rows_t *rows, size_t row, size_t column) {
    if (row >= rows->count || column >= rows->width) {
        (void)fprintf(stderr, "no field at row %zu, column %zu of %zu rows and %zu columns\n", row,
                      column, rows->count, rows->width);
        abort();
    }
    return &rows->fields[row * rows->width + column];
}

static oncue_error_t *control(control_t *call, const char *database) {
    control_result_t result;
    call(database != NULL, database, length_of(database), &result);
    return result.failed ? take_error(&result.failure) : NULL;
}

oncue_error_t *oncue_sql_begin(const char *database) { return control(oncue_host_begin, database); }

oncue_error_t *oncue_sql_commit(const char *database) {
    return control(oncue_host_commit, database);
}

oncue_error_t *oncue_sql_rollback(const char *database) {
    return control(oncue_host_rollback, database);
}
