// HTTP requests, to the origins that the manifest names: `http` under [process.grants].

#ifndef ONCUE_HTTP_H
#define ONCUE_HTTP_H

#include <stdbool.h>
#include <stddef.h>

typedef struct {
    const char *method;
    const char *url;
    // Name, value, name, value, ..., NULL; or NULL for none.
    const char *const *headers;
    // NULL for none.
    const void *body;
    // The size of the body in bytes. It is required for text too, unless the body is "".
    size_t length;
    // Return a redirect as the response, instead of following it.
    bool without_redirects;
} http_request_t;

typedef struct {
    int status;
    // The caller frees it. A zero byte follows it, which `length` does not count.
    char *body;
    size_t length;
} http_response_t;

// Sends a request and waits for the whole response, following redirects to granted origins. Answers
// NULL, or why there is no response: a text that holds until the next call.
__attribute__((warn_unused_result)) const char *http_send(const http_request_t *request,
                                                          http_response_t *response);

#endif
