// The kit's memory, errors and calls to the host.

#include "oncue.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

typedef message_handler_string_t string_t;
typedef message_handler_option_string_t maybe_string_t;

// What was allocated for the message in hand.
static struct block {
    struct block *next;
    max_align_t bytes[];
} *blocks;

void *oncue_alloc(size_t size) {
    struct block *block = size > SIZE_MAX - sizeof *block ? NULL : calloc(1, sizeof *block + size);
    if (block == NULL) {
        fprintf(stderr, "out of memory: %zu bytes\n", size);
        abort();
    }
    block->next = blocks;
    blocks = block;
    return block->bytes;
}

static char *copy(string_t from) {
    return memcpy(oncue_alloc(from.len + 1), from.ptr, from.len);
}

static const char *copy_if_some(maybe_string_t from) {
    return from.is_some ? copy(from.val) : NULL;
}

// Moves an answer of the host into the kit's memory.
static const char *take(string_t from) {
    const char *text = copy(from);
    message_handler_string_free(&from);
    return text;
}

static string_t lend(const char *text) {
    return (string_t){(uint8_t *)text, text == NULL ? 0 : strlen(text)};
}

static maybe_string_t lend_if_some(const char *text) {
    return (maybe_string_t){text != NULL, lend(text)};
}

static const char *format_list(const char *format, va_list values) {
    va_list again;
    va_copy(again, values);
    const int length = vsnprintf(NULL, 0, format, again);
    va_end(again);
    if (length < 0) {
        perror("oncue_format");
        abort();
    }
    char *text = oncue_alloc((size_t)length + 1);
    vsnprintf(text, (size_t)length + 1, format, values);
    return text;
}

const char *oncue_format(const char *format, ...) {
    va_list values;
    va_start(values, format);
    const char *text = format_list(format, values);
    va_end(values);
    return text;
}

static oncue_error_t *new_error(const char *code, const char *reason, uint64_t after) {
    oncue_error_t *error = oncue_alloc(sizeof *error);
    *error = (oncue_error_t){code, reason, after};
    return error;
}

oncue_error_t *oncue_reject(const char *format, ...) {
    va_list values;
    va_start(values, format);
    const char *reason = format_list(format, values);
    va_end(values);
    return new_error("reject", reason, 0);
}

oncue_error_t *oncue_retry(uint64_t after, const char *format, ...) {
    va_list values;
    va_start(values, format);
    const char *reason = format_list(format, values);
    va_end(values);
    return new_error("retry", reason, after);
}

oncue_error_t *oncue_defer(uint64_t after) {
    return new_error("defer", "deferred", after);
}

// Of a put: each of its errors holds a text, in the same place.
static oncue_error_t *refusal(oncue_handler_types_error_t refused) {
    static const char *const CODES[] = {"full",      "not-granted", "unknown-queue",
                                        "too-large", "not-text",    "other"};
    return new_error(CODES[refused.tag], take(refused.val.other), 0);
}

static void report(const oncue_error_t *error, oncue_handler_types_failure_t *failure) {
    if (strcmp(error->code, "defer") == 0) {
        failure->tag = ONCUE_HANDLER_TYPES_FAILURE_DEFER;
        failure->val.defer = error->after;
    } else if (strcmp(error->code, "reject") == 0) {
        failure->tag = ONCUE_HANDLER_TYPES_FAILURE_REJECT;
        message_handler_string_dup(&failure->val.reject, error->reason);
    } else {
        failure->tag = ONCUE_HANDLER_TYPES_FAILURE_RETRY;
        failure->val.retry.after = (message_handler_option_u64_t){error->after > 0, error->after};
        message_handler_string_dup(&failure->val.retry.reason, error->reason);
    }
}

bool oncue_run(oncue_error_t *(*handle)(const oncue_message_t *),
               oncue_handler_types_borrow_message_t plain, oncue_handler_types_failure_t *failure) {
    // Lines in a buffer would be lost in a crash.
    setvbuf(stdout, NULL, _IONBF, 0);
    oncue_message_t message = {.plain = plain};
    oncue_handler_types_method_message_metadata(plain, &message.metadata);
    message.id = copy(message.metadata.id);
    message.correlation_id = copy_if_some(message.metadata.correlation_id);
    message.reply_to = copy_if_some(message.metadata.reply_to);
    message.group = copy_if_some(message.metadata.group);
    message.content_type = copy_if_some(message.metadata.content_type);

    const oncue_error_t *error = handle(&message);
    const bool is_done = error == NULL;
    if (!is_done) report(error, failure);
    oncue_handler_types_metadata_free(&message.metadata);
    while (blocks != NULL) {
        struct block *next = blocks->next;
        free(blocks);
        blocks = next;
    }
    return is_done;
}

const void *oncue_bytes(const oncue_message_t *message) {
    message_handler_list_u8_t body;
    oncue_handler_types_method_message_body(message->plain, &body);
    return take((string_t){body.ptr, body.len});
}

oncue_error_t *oncue_text(const oncue_message_t *message, const char **text) {
    string_t body;
    oncue_handler_types_error_t refused;
    if (!oncue_handler_types_method_message_text(message->plain, &body, &refused)) {
        return oncue_reject("the body is not UTF-8");
    }
    *text = take(body);
    return strlen(*text) == body.len ? NULL : oncue_reject("the body holds a zero byte");
}

oncue_error_t *oncue_json(const oncue_message_t *message, const oncue_json_t **value) {
    const char *text = NULL;
    ONCUE_TRY(oncue_text(message, &text));
    const oncue_error_t *error = oncue_parse(text, value);
    return error == NULL ? NULL : oncue_reject("the body is %s", error->reason);
}

const char *oncue_property(const oncue_message_t *message, const char *name) {
    for (size_t left = message->metadata.properties.len; left > 0; left--) {
        const message_handler_tuple2_string_string_t *pair =
            &message->metadata.properties.ptr[left - 1];
        if (pair->f0.len == strlen(name) && memcmp(pair->f0.ptr, name, pair->f0.len) == 0) {
            return copy(pair->f1);
        }
    }
    return NULL;
}

static message_handler_list_tuple2_string_string_t lend_pairs(const char *const *texts) {
    message_handler_list_tuple2_string_string_t pairs = {0};
    while (texts != NULL && texts[2 * pairs.len] != NULL) pairs.len++;
    pairs.ptr = oncue_alloc(pairs.len * sizeof *pairs.ptr);
    for (size_t at = 0; at < pairs.len; at++) {
        pairs.ptr[at].f0 = lend(texts[2 * at]);
        pairs.ptr[at].f1 = lend(texts[2 * at + 1]);
    }
    return pairs;
}

oncue_error_t *oncue_put_message(const oncue_put_t *put) {
    if (put->body == NULL) return oncue_retry(0, "the body of a put is NULL; use \"\" for none");
    oncue_handler_types_content_t content = {
        .tag = ONCUE_HANDLER_TYPES_CONTENT_BYTES,
        .val.bytes.ptr = (uint8_t *)put->body,
        .val.bytes.len = put->length.is_some ? put->length.val : strlen(put->body),
    };
    oncue_handler_types_put_options_t options = {
        .correlation_id = lend_if_some(put->correlation_id),
        .reply_to = lend_if_some(put->reply_to),
        .group = lend_if_some(put->group),
        .group_sequence = put->group_sequence,
        .priority = put->priority,
        .persistent = put->persistent,
        .content_type = lend_if_some(put->content_type),
        .properties = lend_pairs(put->properties),
        .delay = {put->delay > 0, put->delay},
        .expiry = {put->expiry > 0, put->expiry},
        .idempotency_key = lend_if_some(put->idempotency_key),
    };
    string_t queue = lend(put->queue), id;
    oncue_handler_types_error_t refused;
    if (!oncue_handler_queues_put(&queue, &content, &options, &id, &refused)) {
        return refusal(refused);
    }
    if (put->id != NULL) *put->id = copy(id);
    message_handler_string_free(&id);
    return NULL;
}

oncue_error_t *oncue_forward(const oncue_message_t *message, const char *queue) {
    string_t to = lend(queue), id;
    oncue_handler_types_error_t refused;
    if (!oncue_handler_queues_forward(message->plain, &to, &id, &refused)) return refusal(refused);
    message_handler_string_free(&id);
    return NULL;
}

static oncue_error_t *state_refusal(wasi_keyvalue_store_error_t refused) {
    const bool has_text = refused.tag == WASI_KEYVALUE_STORE_ERROR_OTHER;
    const char *reason = has_text ? take(refused.val.other) : "access to the state is denied";
    return new_error("other", reason, 0);
}

oncue_error_t *oncue_state_text(const char *key, const char **text) {
    string_t store = lend("default"), name = lend(key);
    wasi_keyvalue_store_own_bucket_t bucket;
    wasi_keyvalue_store_error_t refused;
    if (!wasi_keyvalue_store_open(&store, &bucket, &refused)) return state_refusal(refused);
    message_handler_option_list_u8_t found;
    const bool is_done = wasi_keyvalue_store_method_bucket_get(
        wasi_keyvalue_store_borrow_bucket(bucket), &name, &found, &refused);
    wasi_keyvalue_store_bucket_drop_own(bucket);
    if (!is_done) return state_refusal(refused);
    *text = found.is_some ? take((string_t){found.val.ptr, found.val.len}) : NULL;
    const bool is_whole = *text == NULL || strlen(*text) == found.val.len;
    return is_whole ? NULL : oncue_retry(0, "state key \"%s\" holds a zero byte", key);
}

oncue_error_t *oncue_state_json(const char *key, const oncue_json_t **value) {
    const char *text = NULL;
    ONCUE_TRY(oncue_state_text(key, &text));
    *value = oncue_alloc(sizeof **value);
    const oncue_error_t *error = text == NULL ? NULL : oncue_parse(text, value);
    return error == NULL ? NULL : oncue_retry(0, "state key \"%s\" is %s", key, error->reason);
}

oncue_error_t *oncue_state_set(const char *key, const char *text) {
    string_t store = lend("default"), name = lend(key);
    wasi_keyvalue_store_own_bucket_t bucket;
    wasi_keyvalue_store_error_t refused;
    if (!wasi_keyvalue_store_open(&store, &bucket, &refused)) return state_refusal(refused);
    const wasi_keyvalue_store_borrow_bucket_t lent = wasi_keyvalue_store_borrow_bucket(bucket);
    message_handler_list_u8_t value = {(uint8_t *)text, lend(text).len};
    const bool is_done = text == NULL
                             ? wasi_keyvalue_store_method_bucket_delete(lent, &name, &refused)
                             : wasi_keyvalue_store_method_bucket_set(lent, &name, &value, &refused);
    wasi_keyvalue_store_bucket_drop_own(bucket);
    return is_done ? NULL : state_refusal(refused);
}

oncue_error_t *oncue_config(const char *name, const char **value) {
    string_t key = lend(name);
    maybe_string_t found;
    wasi_config_store_error_t refused;
    if (!wasi_config_store_get(&key, &found, &refused)) {
        return new_error("other", take(refused.val.io), 0);
    }
    *value = found.is_some ? take(found.val) : NULL;
    return NULL;
}

oncue_error_t *oncue_http(http_request_t request, http_response_t *response) {
    if (request.method == NULL) request.method = request.body == NULL ? "GET" : "POST";
    const char *fault = http_send(&request, response);
    char *body = response->body;
    response->body = fault == NULL ? copy((string_t){(uint8_t *)body, response->length}) : NULL;
    free(body);
    return fault == NULL ? NULL : oncue_retry(0, "%s", fault);
}
