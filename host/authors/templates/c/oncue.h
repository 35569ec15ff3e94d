/// The kit for handlers. A function that can fail returns an error, or NULL for success. All that
/// the kit returns lives until the handler returns: free none of it. Lengths of time are
/// milliseconds. What `printf` writes goes to the task's log.

#ifndef ONCUE_H
#define ONCUE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "../bindings/message_handler.h"
#include "http.h"

#define ONCUE_CHECKED __attribute__((warn_unused_result))
#define ONCUE_PRINTF(at) __attribute__((format(printf, at, at + 1))) ONCUE_CHECKED

/// Why a call or a handler failed.
typedef struct {
    /// "reject", "retry" or "defer"; or, for a call that the host refused, "full", "not-granted",
    /// "unknown-queue", "too-large" or "other". Returned by the handler, a refusal is a retry.
    const char *code;
    /// A sentence for the operator.
    const char *reason;
    /// The time until the next attempt; 0 leaves that of a retry to the queue.
    uint64_t after;
} oncue_error_t;

/// The message in hand. A text that is absent is NULL.
typedef struct {
    /// The same in every attempt: an idempotency key for effects outside.
    const char *id;
    const char *correlation_id, *reply_to, *group, *content_type;
    /// All its metadata: `size`, `priority`, `attempts_left`, `put_time` and more.
    oncue_handler_types_metadata_t metadata;
    /// The same message, for the functions of `bindings/`.
    oncue_handler_types_borrow_message_t plain;
} oncue_message_t;

/// Begins the function that handles each message. When it returns NULL, all that it has put and
/// stored takes effect together; an error undoes it.
#define ONCUE_HANDLER(message)                                                                     \
    static oncue_error_t *oncue_handle(const oncue_message_t *);                                   \
    bool exports_oncue_handler_on_message_handle(oncue_handler_types_borrow_message_t plain,       \
                                                 oncue_handler_types_failure_t *failure) {         \
        return oncue_run(oncue_handle, plain, failure);                                            \
    }                                                                                              \
    static oncue_error_t *oncue_handle(const oncue_message_t *message)

/// Returns the error of a call, if there is one.
#define ONCUE_TRY(...)                                                                             \
    do {                                                                                           \
        oncue_error_t *oncue_tried = (__VA_ARGS__);                                                \
        if (oncue_tried != NULL) return oncue_tried;                                               \
    } while (0)

/// For a message that can never succeed: it is not tried again, and an operator reads the reason.
ONCUE_PRINTF(1) oncue_error_t *oncue_reject(const char *format, ...);
/// Tries the message again `after` so long, or for 0 as the queue's `retry` says.
ONCUE_PRINTF(2) oncue_error_t *oncue_retry(uint64_t after, const char *format, ...);
/// Not now: the message comes again, and no attempt is counted.
ONCUE_CHECKED oncue_error_t *oncue_defer(uint64_t after);

/// Memory, all zero, that lives until the handler returns.
void *oncue_alloc(size_t size);
/// As `sprintf`, into such memory.
ONCUE_PRINTF(1) const char *oncue_format(const char *format, ...);

/// A JSON value.
typedef struct oncue_json {
    enum { ONCUE_ABSENT, ONCUE_NULL, ONCUE_BOOLEAN, ONCUE_NUMBER, ONCUE_STRING, ONCUE_ARRAY,
           ONCUE_OBJECT } type;
    /// Its name, in an object.
    const char *name;
    /// A string's content, or a number as it was written.
    const char *text;
    double number;
    bool boolean;
    /// The first member of an array or an object, and the next one beside this.
    const struct oncue_json *first, *next;
} oncue_json_t;

/// Parses JSON of at most 128 levels. The error is a retry that names the byte.
ONCUE_CHECKED oncue_error_t *oncue_parse(const char *text, const oncue_json_t **value);
/// A member of an object. It is never NULL: one that is missing has the type ONCUE_ABSENT.
const oncue_json_t *oncue_member(const oncue_json_t *object, const char *name);
/// A member that must be a string, or a rejection that names it.
ONCUE_CHECKED oncue_error_t *oncue_string(const oncue_json_t *, const char *name, const char **);
/// A member that must be a whole number of 64 bits, or a rejection that names it.
ONCUE_CHECKED oncue_error_t *oncue_integer(const oncue_json_t *, const char *name, int64_t *);
/// A text as a JSON string, with its quotes; `null` for NULL. For writing JSON with oncue_format.
const char *oncue_quote(const char *text);

/// The body: `message->metadata.size` bytes, and a zero byte after them.
const void *oncue_bytes(const oncue_message_t *message);
/// The body, or a rejection if it is not UTF-8 or holds a zero byte.
ONCUE_CHECKED oncue_error_t *oncue_text(const oncue_message_t *message, const char **text);
/// The parsed body, or a rejection that says where it is not JSON.
ONCUE_CHECKED oncue_error_t *oncue_json(const oncue_message_t *message, const oncue_json_t **value);
/// The last value of a property, or NULL.
const char *oncue_property(const oncue_message_t *message, const char *name);

/// An option for which 0 is a value too: `.priority = ONCUE_SOME(5)`.
#define ONCUE_SOME(value) {.is_some = true, .val = (value)}

// The empty first member makes `.persistent = true` a compile error ("aggregate with no elements").
// Otherwise that would set `is_some` and leave the value false.
#define ONCUE_OPTION(type) struct { struct {} use_ONCUE_SOME; bool is_some; type val; }

/// A message to be put. What is left out takes the queue's default.
typedef struct {
    const char *queue;
    /// A text, or bytes if there is a `length`.
    const void *body;
    ONCUE_OPTION(uint32_t) length;
    const char *correlation_id, *reply_to, *group, *content_type, *idempotency_key;
    ONCUE_OPTION(uint32_t) group_sequence;
    /// From 0 to 9; higher ones are got first.
    ONCUE_OPTION(uint8_t) priority;
    ONCUE_OPTION(bool) persistent;
    /// Name, value, name, value, ..., NULL.
    const char *const *properties;
    /// From the commit until it may be got, and until it is dropped.
    uint64_t delay, expiry;
    /// Where to store the new message's id.
    const char **id;
} oncue_put_t;

/// Puts a message to a queue of the manifest's `grants.put`. Options follow by name:
/// `oncue_put("invoices", text, .group = customer, .delay = 5000)`.
#define oncue_put(to, ...) oncue_put_message(&(oncue_put_t){.queue = (to), .body = __VA_ARGS__})
/// The same with the content type of JSON.
#define oncue_put_json(...) oncue_put(__VA_ARGS__, .content_type = "application/json")
ONCUE_CHECKED oncue_error_t *oncue_put_message(const oncue_put_t *put);
/// Puts the message on to another queue as it is, without reading its body.
ONCUE_CHECKED oncue_error_t *oncue_forward(const oncue_message_t *message, const char *queue);
/// Puts the next step of a long job. The message starts a new hop count, so the queue's `hop-limit`
/// does not end the chain, and the handler must end it itself.
#define oncue_put_restarting_hops(to, ...)                                                         \
    oncue_put_message_restarting_hops(&(oncue_put_t){.queue = (to), .body = __VA_ARGS__})
ONCUE_CHECKED oncue_error_t *oncue_put_message_restarting_hops(const oncue_put_t *put);
/// Publishes a message to an exchange of the manifest's `grants.publish`. Unless `queues` is NULL,
/// it receives the number of queues that get a copy. The options are those of a put, except `id`.
#define oncue_publish(exchange, key, queues, ...)                                                  \
    oncue_publish_message((key), (queues), &(oncue_put_t){.queue = (exchange), .body = __VA_ARGS__})
ONCUE_CHECKED oncue_error_t *oncue_publish_message(const char *routing_key, uint32_t *queues,
                                                   const oncue_put_t *put);

/// Puts a reply on a message's reply-to queue, or returns a rejection if it has none.
#define oncue_reply(request, ...) oncue_reply_message((request), (oncue_put_t){.body = __VA_ARGS__})
ONCUE_CHECKED oncue_error_t *oncue_reply_message(const oncue_message_t *request, oncue_put_t reply);

/// Sends a request and waits up to `wait` (at most a minute) for the reply:
/// `oncue_request(&reply, 5000, "prices", "apple")`. The request is sent immediately, and a later
/// failure of the handler does not undo it.
#define oncue_request(reply, wait, to, ...)                                                        \
    oncue_request_message(&(oncue_put_t){.queue = (to), .body = __VA_ARGS__}, (wait), (reply))
ONCUE_CHECKED oncue_error_t *oncue_request_message(const oncue_put_t *request, uint64_t wait,
                                                   const oncue_message_t **reply);

/// Selects the message that oncue_get returns.
typedef struct {
    const char *queue;
    /// How long to wait for a message, up to a minute.
    uint64_t wait;
    /// Restricts the get to the message whose id or correlation id is `value`. The get fails if
    /// only one of the two is set, so that a missing id cannot match every message.
    enum { ONCUE_ANY, ONCUE_BY_ID, ONCUE_BY_CORRELATION_ID } filter;
    const char *value;
} oncue_get_t;

/// Gets a message, which leaves its queue when the handler commits:
/// `oncue_get(&part, "parts", .wait = 1000)`. The message is NULL if none is available, or if the
/// unit of work already holds `max-unit` messages.
#define oncue_get(message, ...) oncue_get_message((message), &(oncue_get_t){.queue = __VA_ARGS__})
ONCUE_CHECKED oncue_error_t *oncue_get_message(const oncue_message_t **message,
                                               const oncue_get_t *get);

/// One page of a queue's messages. They have metadata only: reading a body or forwarding traps.
typedef struct {
    oncue_message_t *messages;
    size_t count;
    /// The cursor for the next page, or NULL after the last page.
    const char *next;
} oncue_page_t;

/// Lists up to `max` messages without removing them. The cursor of the first page is NULL.
ONCUE_CHECKED oncue_error_t *oncue_browse(const char *queue, const char *cursor, uint32_t max,
                                          oncue_page_t *page);

/// The text of a key of the plugin's state, or NULL.
ONCUE_CHECKED oncue_error_t *oncue_state_text(const char *key, const char **text);
/// The same, parsed; without the key its type is ONCUE_ABSENT.
ONCUE_CHECKED oncue_error_t *oncue_state_json(const char *key, const oncue_json_t **value);
/// Stores a text, JSON or other; NULL removes the key. The change commits with the message.
ONCUE_CHECKED oncue_error_t *oncue_state_set(const char *key, const char *text);
/// Stores a text that expires after `ttl`.
ONCUE_CHECKED oncue_error_t *oncue_state_set_expiring(const char *key, const char *text,
                                                      uint64_t ttl);

/// A value of the manifest's `[process.config]`, a granted secret, or NULL.
ONCUE_CHECKED oncue_error_t *oncue_config(const char *name, const char **value);

/// Asks an origin of the manifest's `grants.http`, and waits for the response, whatever its status.
/// Unlike that of http_send, its body is the kit's to free.
ONCUE_CHECKED oncue_error_t *oncue_http(http_request_t request, http_response_t *response);

/// For ONCUE_HANDLER.
bool oncue_run(oncue_error_t *(*handle)(const oncue_message_t *),
               oncue_handler_types_borrow_message_t plain, oncue_handler_types_failure_t *failure);

#endif
