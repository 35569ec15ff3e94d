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

// Aborts on NULL, because WebAssembly would read it as an empty string instead of trapping.
static string_t lend(const char *text) {
    if (text == NULL) {
        fprintf(stderr, "a name, key or routing key that was passed to the kit is NULL\n");
        abort();
    }
    return (string_t){(uint8_t *)text, strlen(text)};
}

static maybe_string_t lend_if_some(const char *text) {
    return (maybe_string_t){text != NULL, lend(text == NULL ? "" : text)};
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
    // A negative delay has wrapped around, and means that the time has passed.
    return new_error("retry", reason, after > INT64_MAX ? 0 : after);
}

oncue_error_t *oncue_defer(uint64_t after) {
    if (after > INT64_MAX) return oncue_retry(0, "the time of a deferral is negative");
    return new_error("defer", "deferred", after);
}

// Of a put: each of its errors holds a text, in the same place.
static oncue_error_t *refusal(oncue_handler_types_error_t refused) {
    static const char *const CODES[] = {"full",      "not-granted", "unknown-queue",
                                        "too-large", "not-text",    "other"};
    return new_error(CODES[refused.tag], take(refused.val.other), 0);
}

// Returns the length of the UTF-8 character that starts at `text`, or 0 if it is invalid.
static size_t character_length(const uint8_t *text) {
    const uint8_t first = text[0];
    if (first < 0x80) return 1;
    if (first < 0xC2 || first > 0xF4) return 0;
    // These bounds exclude overlong forms, surrogates and code points above U+10FFFF.
    const uint8_t low = first == 0xE0 ? 0xA0 : first == 0xF0 ? 0x90 : 0x80;
    const uint8_t high = first == 0xED ? 0x9F : first == 0xF4 ? 0x8F : 0xBF;
    if (text[1] < low || text[1] > high) return 0;
    const size_t length = first < 0xE0 ? 2 : first < 0xF0 ? 3 : 4;
    for (size_t at = 2; at < length; at++) {
        if ((text[at] & 0xC0) != 0x80) return 0;
    }
    return length;
}

// Copies a reason for the host, which traps on invalid UTF-8. Each invalid byte becomes "?".
static void copy_reason(string_t *to, const char *reason) {
    message_handler_string_dup(to, reason);
    for (size_t at = 0; at < to->len;) {
        const size_t length = character_length((const uint8_t *)reason + at);
        if (length == 0) to->ptr[at++] = '?';
        at += length;
    }
}

static void report(const oncue_error_t *error, oncue_handler_types_failure_t *failure) {
    if (strcmp(error->code, "defer") == 0) {
        failure->tag = ONCUE_HANDLER_TYPES_FAILURE_DEFER;
        failure->val.defer = error->after;
    } else if (strcmp(error->code, "reject") == 0) {
        failure->tag = ONCUE_HANDLER_TYPES_FAILURE_REJECT;
        copy_reason(&failure->val.reject, error->reason);
    } else {
        failure->tag = ONCUE_HANDLER_TYPES_FAILURE_RETRY;
        failure->val.retry.after = (message_handler_option_u64_t){error->after > 0, error->after};
        copy_reason(&failure->val.retry.reason, error->reason);
    }
}

__attribute__((always_inline)) static void describe(oncue_message_t *message) {
    message->id = copy(message->metadata.id);
    message->correlation_id = copy_if_some(message->metadata.correlation_id);
    message->reply_to = copy_if_some(message->metadata.reply_to);
    message->group = copy_if_some(message->metadata.group);
    message->content_type = copy_if_some(message->metadata.content_type);
}

// The messages that oncue_get, oncue_request and oncue_browse have returned to the handler.
static struct received {
    struct received *next;
    oncue_message_t message;
    bool has_handle;
} *received;

static void release_received(void) {
    for (; received != NULL; received = received->next) {
        oncue_handler_types_metadata_free(&received->message.metadata);
        const oncue_handler_types_own_message_t owned = {received->message.plain.__handle};
        if (received->has_handle) oncue_handler_types_message_drop_own(owned);
    }
}

// Set by the first received message, so that a handler without any links no release_received.
static void (*volatile clean_up)(void);

bool oncue_run(oncue_error_t *(*handle)(const oncue_message_t *),
               oncue_handler_types_borrow_message_t plain, oncue_handler_types_failure_t *failure) {
    // Lines in a buffer would be lost in a crash.
    setvbuf(stdout, NULL, _IONBF, 0);
    oncue_message_t message = {.plain = plain};
    oncue_handler_types_method_message_metadata(plain, &message.metadata);
    describe(&message);

    const oncue_error_t *error = handle(&message);
    const bool is_done = error == NULL;
    if (!is_done) report(error, failure);
    oncue_handler_types_metadata_free(&message.metadata);
    if (clean_up != NULL) clean_up();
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
        if (pair->f0.len == lend(name).len && memcmp(pair->f0.ptr, name, pair->f0.len) == 0) {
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

// The arguments of a put, in the layout of the canonical ABI.
typedef struct {
    string_t queue;
    oncue_handler_types_content_t content;
    oncue_handler_types_put_options_t options;
} put_arguments_t;

// Returns whether an option has a value that would be ignored.
static bool lacks_wrapper(const oncue_put_t *put) {
    return (!put->length.is_some && put->length.val != 0) ||
           (!put->group_sequence.is_some && put->group_sequence.val != 0) ||
           (!put->priority.is_some && put->priority.val != 0) ||
           (!put->persistent.is_some && put->persistent.val);
}

static oncue_error_t *lend_put(const oncue_put_t *put, put_arguments_t *lent) {
    if (put->body == NULL) return oncue_retry(0, "the body of a put is NULL; use \"\" for none");
    if (put->expiry > INT64_MAX) {
        return oncue_retry(0, "the expiry of a put is negative; use 0 for none");
    }
    for (const char *const *pair = put->properties; pair != NULL && *pair != NULL; pair += 2) {
        if (pair[1] == NULL) return oncue_retry(0, "the value of property \"%s\" is NULL", *pair);
    }
    if (lacks_wrapper(put)) return oncue_retry(0, "set a put's option as ONCUE_SOME(value)");
    lent->queue = lend(put->queue);
    lent->content = (oncue_handler_types_content_t){
        .tag = ONCUE_HANDLER_TYPES_CONTENT_BYTES,
        .val.bytes.ptr = (uint8_t *)put->body,
        .val.bytes.len = put->length.is_some ? put->length.val : strlen(put->body),
    };
    lent->options = (oncue_handler_types_put_options_t){
        .correlation_id = lend_if_some(put->correlation_id),
        .reply_to = lend_if_some(put->reply_to),
        .group = lend_if_some(put->group),
        .group_sequence = {put->group_sequence.is_some, put->group_sequence.val},
        .priority = {put->priority.is_some, put->priority.val},
        .persistent = {put->persistent.is_some, put->persistent.val},
        .content_type = lend_if_some(put->content_type),
        .properties = lend_pairs(put->properties),
        .delay = {put->delay > 0, put->delay},
        .expiry = {put->expiry > 0, put->expiry},
        .idempotency_key = lend_if_some(put->idempotency_key),
    };
    return NULL;
}

oncue_error_t *oncue_put_message(const oncue_put_t *put) {
    put_arguments_t lent;
    ONCUE_TRY(lend_put(put, &lent));
    string_t id;
    oncue_handler_types_error_t refused;
    if (!oncue_handler_queues_put(&lent.queue, &lent.content, &lent.options, &id, &refused)) {
        return refusal(refused);
    }
    if (put->id != NULL) *put->id = copy(id);
    message_handler_string_free(&id);
    return NULL;
}

#define EXTENSION(from, name)                                                                      \
    __attribute__((import_module("oncue:handler/" from "@0.1.0"), import_name(name)))

EXTENSION("jobs", "put-restarting-hops")
void oncue_host_put_restarting_hops(put_arguments_t *,
                                    oncue_handler_queues_result_string_error_t *);

oncue_error_t *oncue_put_message_restarting_hops(const oncue_put_t *put) {
    put_arguments_t lent;
    ONCUE_TRY(lend_put(put, &lent));
    oncue_handler_queues_result_string_error_t result;
    oncue_host_put_restarting_hops(&lent, &result);
    if (result.is_err) return refusal(result.val.err);
    const char *id = take(result.val.ok);
    if (put->id != NULL) *put->id = id;
    return NULL;
}

// The arguments and the result of a publish, in the layout of the canonical ABI.
typedef struct {
    string_t exchange, routing_key;
    oncue_handler_types_content_t content;
    oncue_handler_types_put_options_t options;
} publish_arguments_t;

typedef struct {
    bool is_err;
    union {
        uint32_t ok;
        oncue_handler_types_error_t err;
    } val;
} publish_result_t;

EXTENSION("exchanges", "publish")
void oncue_host_publish(publish_arguments_t *, publish_result_t *);

oncue_error_t *oncue_publish_message(const char *routing_key, uint32_t *queues,
                                     const oncue_put_t *put) {
    put_arguments_t lent;
    ONCUE_TRY(lend_put(put, &lent));
    publish_arguments_t arguments = {lent.queue, lend(routing_key), lent.content, lent.options};
    publish_result_t result;
    oncue_host_publish(&arguments, &result);
    if (result.is_err) return refusal(result.val.err);
    if (queues != NULL) *queues = result.val.ok;
    return NULL;
}

oncue_error_t *oncue_reply_message(const oncue_message_t *request, oncue_put_t reply) {
    if (request->reply_to == NULL) return oncue_reject("the message has no reply-to queue");
    reply.queue = request->reply_to;
    reply.correlation_id = request->correlation_id != NULL ? request->correlation_id : request->id;
    return oncue_put_message(&reply);
}

static oncue_message_t *keep(oncue_handler_types_metadata_t metadata, bool has_handle) {
    struct received *kept = oncue_alloc(sizeof *kept);
    *kept = (struct received){received, {.metadata = metadata}, has_handle};
    describe(&kept->message);
    received = kept;
    clean_up = release_received;
    return &kept->message;
}

static const oncue_message_t *receive(oncue_handler_types_own_message_t owned) {
    const oncue_handler_types_borrow_message_t plain = oncue_handler_types_borrow_message(owned);
    oncue_handler_types_metadata_t metadata;
    oncue_handler_types_method_message_metadata(plain, &metadata);
    oncue_message_t *message = keep(metadata, true);
    message->plain = plain;
    return message;
}

oncue_error_t *oncue_request_message(const oncue_put_t *request, uint64_t wait,
                                     const oncue_message_t **reply) {
    put_arguments_t lent;
    ONCUE_TRY(lend_put(request, &lent));
    oncue_handler_types_own_message_t owned;
    oncue_handler_types_error_t refused;
    if (!oncue_handler_queues_request(&lent.queue, &lent.content, &lent.options, wait, &owned,
                                      &refused)) {
        return refusal(refused);
    }
    *reply = receive(owned);
    return NULL;
}

oncue_error_t *oncue_get_message(const oncue_message_t **message, const oncue_get_t *get) {
    if (get->queue == NULL) return oncue_retry(0, "the queue of oncue_get is NULL; pass its name");
    if ((get->filter == ONCUE_ANY) != (get->value == NULL)) {
        return oncue_retry(0, "oncue_get needs both a filter and a non-NULL value, or neither");
    }
    oncue_handler_queues_get_options_t options = {
        .queue = lend_if_some(get->queue),
        .wait = {true, get->wait},
        .id = lend_if_some(get->filter == ONCUE_BY_ID ? get->value : NULL),
        .correlation_id = lend_if_some(get->filter == ONCUE_BY_CORRELATION_ID ? get->value : NULL),
    };
    oncue_handler_queues_got_t got;
    oncue_handler_types_error_t refused;
    if (!oncue_handler_queues_get(&options, &got, &refused)) return refusal(refused);
    *message = got.tag == ONCUE_HANDLER_QUEUES_GOT_MESSAGE ? receive(got.val.message) : NULL;
    return NULL;
}

oncue_error_t *oncue_browse(const char *queue, const char *cursor, uint32_t max,
                            oncue_page_t *page) {
    string_t name = lend(queue), from = lend_if_some(cursor).val;
    oncue_handler_queues_page_t found;
    oncue_handler_types_error_t refused;
    if (!oncue_handler_queues_browse(&name, cursor == NULL ? NULL : &from, max, &found, &refused)) {
        return refusal(refused);
    }
    page->count = found.messages.len;
    page->messages = oncue_alloc(page->count * sizeof *page->messages);
    for (size_t at = 0; at < page->count; at++) {
        page->messages[at] = *keep(found.messages.ptr[at], false);
    }
    if (page->count > 0) free(found.messages.ptr);
    page->next = found.next.is_some ? take(found.next.val) : NULL;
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
    message_handler_list_u8_t value = {(uint8_t *)text, lend_if_some(text).val.len};
    const bool is_done = text == NULL
                             ? wasi_keyvalue_store_method_bucket_delete(lent, &name, &refused)
                             : wasi_keyvalue_store_method_bucket_set(lent, &name, &value, &refused);
    wasi_keyvalue_store_bucket_drop_own(bucket);
    return is_done ? NULL : state_refusal(refused);
}

// The result has no value, but its error is in the same place as that of a put.
EXTENSION("state-expiry", "set-expiring")
void oncue_host_set_expiring(const char *, size_t, const char *, size_t, uint64_t,
                             oncue_handler_queues_result_string_error_t *);

oncue_error_t *oncue_state_set_expiring(const char *key, const char *text, uint64_t ttl) {
    if (text == NULL) return oncue_state_set(key, NULL);
    oncue_handler_queues_result_string_error_t result;
    oncue_host_set_expiring(key, lend(key).len, text, strlen(text), ttl, &result);
    return result.is_err ? refusal(result.val.err) : NULL;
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
