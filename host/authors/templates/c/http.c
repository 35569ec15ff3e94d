// The few functions of wasi:http that a request needs, declared by the canonical ABI.

#include "http.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

typedef int32_t handle_t;

// result<handle>, and any result whose error is smaller than that.
typedef struct {
    bool failed;
    handle_t handle;
} result_t;

// result<handle, error-code>
typedef struct {
    bool failed;
    union {
        handle_t handle;
        uint8_t code;
        uint64_t whole_error[4];
    };
} http_result_t;

// option<result<result<handle, error-code>>>
typedef struct {
    uint64_t is_ready, was_taken;
    http_result_t result;
} awaited_t;

// result<list<u8>, stream-error>
typedef struct {
    bool failed;
    union {
        char *bytes;
        bool is_closed;
    };
    size_t length;
} stream_result_t;

// list<list<u8>>
typedef struct {
    struct {
        char *bytes;
        size_t length;
    } *items;
    size_t count;
} values_t;

enum { MAX_REDIRECTS = 10 };

// Cases of `method` and `error-code`; the most bytes of one blocking write, and of one read.
enum { METHOD_OTHER = 9, REFUSED = 6, CERTIFICATE = 13, DENIED = 15, WRITE = 4096, READ = 65536 };

#define WASI(from, name) __attribute__((import_module("wasi:" from "@0.2.12"), import_name(name)))
#define HTTP(name) WASI("http/types", name)

HTTP("[constructor]fields") handle_t wasi_fields(void);
HTTP("[method]fields.append")
void wasi_append(handle_t, const char *, size_t, const char *, size_t, result_t *);
HTTP("[method]fields.get") void wasi_values(handle_t, const char *, size_t, values_t *);
HTTP("[resource-drop]fields") void wasi_drop_fields(handle_t);
HTTP("[constructor]outgoing-request") handle_t wasi_request(handle_t);
HTTP("[method]outgoing-request.set-method") int wasi_method(handle_t, int, const char *, size_t);
HTTP("[method]outgoing-request.set-scheme") int wasi_scheme(handle_t, bool, int, char *, size_t);
HTTP("[method]outgoing-request.set-authority")
int wasi_authority(handle_t, bool, const char *, size_t);
HTTP("[method]outgoing-request.set-path-with-query")
int wasi_path(handle_t, bool, const char *, size_t);
HTTP("[method]outgoing-request.body") void wasi_request_body(handle_t, result_t *);
HTTP("[method]outgoing-body.write") void wasi_output(handle_t, result_t *);
HTTP("[static]outgoing-body.finish") void wasi_finish(handle_t, bool, handle_t, http_result_t *);
HTTP("[method]future-incoming-response.subscribe") handle_t wasi_subscribe(handle_t);
HTTP("[method]future-incoming-response.get") void wasi_response(handle_t, awaited_t *);
HTTP("[method]incoming-response.status") int wasi_status(handle_t);
HTTP("[method]incoming-response.headers") handle_t wasi_headers(handle_t);
HTTP("[method]incoming-response.consume") void wasi_response_body(handle_t, result_t *);
HTTP("[method]incoming-body.stream") void wasi_input(handle_t, result_t *);
HTTP("[resource-drop]outgoing-request") void wasi_drop_request(handle_t);
HTTP("[resource-drop]outgoing-body") void wasi_drop_request_body(handle_t);
HTTP("[resource-drop]future-incoming-response") void wasi_drop_future(handle_t);
HTTP("[resource-drop]incoming-response") void wasi_drop_response(handle_t);
HTTP("[resource-drop]incoming-body") void wasi_drop_response_body(handle_t);
WASI("http/outgoing-handler", "handle") void wasi_send(handle_t, bool, handle_t, http_result_t *);
WASI("io/poll", "[method]pollable.block") void wasi_block(handle_t);
WASI("io/poll", "[resource-drop]pollable") void wasi_drop_pollable(handle_t);
WASI("io/streams", "[method]output-stream.blocking-write-and-flush")
void wasi_write(handle_t, const char *, size_t, stream_result_t *);
WASI("io/streams", "[method]input-stream.blocking-read")
void wasi_read(handle_t, uint64_t, stream_result_t *);
WASI("io/streams", "[resource-drop]output-stream") void wasi_drop_output(handle_t);
WASI("io/streams", "[resource-drop]input-stream") void wasi_drop_input(handle_t);

// The body or the stream of a resource, which it gives without fail the first time.
static handle_t part(void (*take)(handle_t, result_t *), handle_t whole) {
    result_t taken;
    take(whole, &taken);
    return taken.handle;
}

static const char *reason(uint8_t code) {
    static char text[96];
    switch (code) {
    case DENIED:
        return "the request is denied; add its origin to grants.http";
    case CERTIFICATE:
        return "the request failed: TLS-certificate-error";
    case REFUSED:
        return "the connection is refused";
    default:
        snprintf(text, sizeof text, "the request failed: case %d, from 0, of wasi:http's error-code",
                 code);
        return text;
    }
}

static bool append(handle_t fields, const char *name, const char *value) {
    result_t appended;
    wasi_append(fields, name, strlen(name), value, strlen(value), &appended);
    return !appended.failed;
}

// A request as redirects have changed it.
typedef struct {
    http_request_t request;
    bool left_origin, lost_body;
} hop_t;

static bool starts_with(const char *text, const char *start) {
    return strncasecmp(text, start, strlen(start)) == 0;
}

// Returns whether a header is sent. Another origin gets only those that cannot be credentials.
static bool is_sent(const hop_t *hop, const char *name) {
    if (starts_with(name, "content-")) return !hop->lost_body;
    return !hop->left_origin || starts_with(name, "accept") || starts_with(name, "range") ||
           starts_with(name, "idempotency-key") || starts_with(name, "user-agent");
}

// Makes the request in any case; false when a part of it is not valid.
static bool make(const hop_t *hop, handle_t *made) {
    const http_request_t *request = &hop->request;
    const handle_t fields = wasi_fields();
    char length[16];
    snprintf(length, sizeof length, "%zu", request->length);
    bool is_valid = request->body == NULL || append(fields, "content-length", length);
    for (const char *const *pair = request->headers; pair != NULL && *pair != NULL; pair += 2) {
        if (request->body != NULL && strcasecmp(pair[0], "content-length") == 0) continue;
        is_valid &= !is_sent(hop, pair[0]) || append(fields, pair[0], pair[1]);
    }
    *made = wasi_request(fields);
    const bool is_secure = strncmp(request->url, "https://", 8) == 0;
    if (!is_valid || !(is_secure || strncmp(request->url, "http://", 7) == 0)) {
        return false;
    }
    const char *host = strchr(request->url, '/') + 2;
    const char *path = host + strcspn(host, "/?#");
    const char *asked = *path == '\0' ? "/" : path;
    return wasi_method(*made, METHOD_OTHER, request->method, strlen(request->method)) == 0 &&
           wasi_scheme(*made, true, is_secure, NULL, 0) == 0 &&
           wasi_authority(*made, true, host, (size_t)(path - host)) == 0 &&
           wasi_path(*made, true, asked, strlen(asked)) == 0;
}

// When the other side stops reading, the response, or its error, says why.
static void write_body(handle_t body, const char *bytes, size_t length) {
    const handle_t stream = part(wasi_output, body);
    stream_result_t written = {0};
    for (size_t at = 0; at < length && !written.failed; at += WRITE) {
        wasi_write(stream, bytes + at, length - at < WRITE ? length - at : WRITE, &written);
    }
    wasi_drop_output(stream);
    http_result_t finished;
    wasi_finish(body, false, 0, &finished);
}

static const char *read_body(handle_t incoming, http_response_t *response) {
    const handle_t body = part(wasi_response_body, incoming);
    const handle_t stream = part(wasi_input, body);
    stream_result_t read = {0};
    while (!read.failed) {
        response->body = realloc(response->body, response->length + read.length + 1);
        if (response->body == NULL) {
            abort();
        }
        if (read.length > 0) {
            memcpy(response->body + response->length, read.bytes, read.length);
            response->length += read.length;
            free(read.bytes);
        }
        response->body[response->length] = '\0';
        wasi_read(stream, READ, &read);
    }
    wasi_drop_input(stream);
    wasi_drop_response_body(body);
    return read.is_closed ? NULL : "the body of the response broke off";
}

static size_t origin_length(const char *url) {
    const size_t scheme = strcspn(url, "/");
    const size_t host = scheme + strspn(url + scheme, "/");
    return host + strcspn(url + host, "/?#");
}

// Removes the segments "." and ".." from a path, which may be followed by a query.
static void remove_dots(char *path) {
    char *to = path;
    const char *from = path;
    while (*from == '/') {
        const size_t length = 1 + strcspn(from + 1, "/?");
        if (length > 1 && strncmp(from, "/..", length) == 0) {
            while (length == 3 && to > path && *--to != '/') continue;
            if (from[length] != '/') *to++ = '/';
        } else {
            memmove(to, from, length);
            to += length;
        }
        from += length;
    }
    memmove(to, from, strlen(from) + 1);
}

// Resolves a reference against the URL `base`, as in RFC 3986. The caller frees the result.
static char *resolve(const char *base, const char *reference) {
    const size_t origin = origin_length(base);
    size_t kept = origin + strcspn(base + origin, "?#");
    const char *separator = kept == origin ? "/" : "";
    if (reference[strcspn(reference, ":/?")] == ':' || reference[0] == '/') {
        separator = "";
        kept = reference[0] != '/' ? 0 : reference[1] == '/' ? strcspn(base, "/") : origin;
    } else if (reference[0] == '\0') {
        kept = strlen(base);
        separator = "";
    } else if (reference[0] != '?') {
        while (kept > origin && base[kept - 1] != '/') kept--;
    }
    const size_t size = kept + strlen(reference) + 2;
    char *url = malloc(size);
    if (url == NULL) abort();
    snprintf(url, size, "%.*s%s%s", (int)kept, base, separator, reference);
    remove_dots(url + origin_length(url));
    return url;
}

// Returns the URL that a response to `url` redirects to, or NULL. The caller frees it.
static char *redirect_target(handle_t incoming, const char *url) {
    const int status = wasi_status(incoming);
    if ((status < 301 || status > 303) && status != 307 && status != 308) return NULL;
    const handle_t headers = wasi_headers(incoming);
    values_t values;
    wasi_values(headers, "location", strlen("location"), &values);
    wasi_drop_fields(headers);
    if (values.count == 0) return NULL;
    char *reference = calloc(values.items[0].length + 1, 1);
    if (reference == NULL) abort();
    memcpy(reference, values.items[0].bytes, values.items[0].length);
    reference[strcspn(reference, "#")] = '\0';
    for (size_t index = 0; index < values.count; index++) {
        if (values.items[index].length > 0) free(values.items[index].bytes);
    }
    free(values.items);
    char *target = resolve(url, reference);
    free(reference);
    return target;
}

// Points the request at `target`, and changes its method and body as browsers do.
static void follow(hop_t *hop, int status, const char *target) {
    http_request_t *request = &hop->request;
    const size_t origin = origin_length(request->url);
    hop->left_origin |=
        origin != origin_length(target) || strncasecmp(request->url, target, origin) != 0;
    request->url = target;
    if (status == 303 ? strcmp(request->method, "HEAD") != 0
                      : status < 303 && strcmp(request->method, "POST") == 0) {
        request->method = "GET";
        request->body = NULL;
        request->length = 0;
        hop->lost_body = true;
    }
}

// Returns whether the request has a body that is shorter than its own Content-Length header.
static bool is_truncated(const http_request_t *request) {
    if (request->body == NULL) return false;
    for (const char *const *pair = request->headers; pair != NULL && *pair != NULL; pair += 2) {
        if (strcasecmp(pair[0], "content-length") != 0) continue;
        if (strtoull(pair[1], NULL, 10) > request->length) return true;
    }
    return false;
}

// Sends one request. If it is redirected, sets `target` to a URL that the caller frees.
static const char *exchange(const hop_t *hop, http_response_t *response, char **target) {
    const http_request_t *request = &hop->request;
    *response = (http_response_t){0};
    // A forgotten length would otherwise send an empty body without any error.
    if (request->body != NULL && request->length == 0 && *(const char *)request->body != '\0') {
        return "the request has a body but its length is 0; set .length, or use \"\" for none";
    }
    if (is_truncated(request)) {
        return "the body is shorter than its Content-Length; correct .length or the header";
    }
    handle_t outgoing;
    if (!make(hop, &outgoing)) {
        wasi_drop_request(outgoing);
        return "the method, the URL or a header of the request is not valid";
    }
    const handle_t body = part(wasi_request_body, outgoing);
    http_result_t future;
    wasi_send(outgoing, false, 0, &future);
    if (future.failed) {
        wasi_drop_request_body(body);
        return reason(future.code);
    }
    write_body(body, request->body, request->length);

    const handle_t pollable = wasi_subscribe(future.handle);
    wasi_block(pollable);
    wasi_drop_pollable(pollable);
    awaited_t awaited;
    wasi_response(future.handle, &awaited);
    wasi_drop_future(future.handle);
    if (awaited.result.failed) {
        return reason(awaited.result.code);
    }
    response->status = wasi_status(awaited.result.handle);
    const char *fault = read_body(awaited.result.handle, response);
    if (fault == NULL && !request->without_redirects) {
        *target = redirect_target(awaited.result.handle, request->url);
    }
    wasi_drop_response(awaited.result.handle);
    return fault;
}

const char *http_send(const http_request_t *request, http_response_t *response) {
    *response = (http_response_t){0};
    if (request->url == NULL) return "the URL of the request is NULL";
    for (const char *const *pair = request->headers; pair != NULL && *pair != NULL; pair += 2) {
        if (pair[1] == NULL) return "the value of a request header is NULL";
    }
    hop_t hop = {.request = *request};
    char *url = NULL;
    const char *fault = "the request was redirected more than 10 times";
    for (int redirects = 0; redirects <= MAX_REDIRECTS; redirects++) {
        char *target = NULL;
        const char *failed = exchange(&hop, response, &target);
        if (target == NULL) {
            fault = failed;
            break;
        }
        follow(&hop, response->status, target);
        free(url);
        url = target;
        free(response->body);
        *response = (http_response_t){0};
    }
    free(url);
    return fault;
}
