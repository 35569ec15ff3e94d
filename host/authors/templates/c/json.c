// The kit's JSON. C has no package manager to bring a parser, and this one uses the kit's memory.

#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "oncue.h"

enum { MAX_DEPTH = 128 };

static const char ESCAPES[] = "\"\\/bfnrt", ESCAPED[] = "\"\\/\b\f\n\r\t";

// Each reader moves `*at` past what it has read. When it returns false, `*at` is at the fault.
static bool read_value(const char **at, oncue_json_t *value, int depth);

static bool skip(const char **at, const char *word) {
    const bool is_there = strncmp(*at, word, strlen(word)) == 0;
    if (is_there) *at += strlen(word);
    return is_there;
}

static void skip_space(const char **at) {
    while (**at == ' ' || **at == '\t' || **at == '\r' || **at == '\n') ++*at;
}

static bool skip_digits(const char **at) {
    const char *from = *at;
    while (**at >= '0' && **at <= '9') ++*at;
    return *at > from;
}

static bool read_unit(const char **at, uint32_t *unit) {
    char digits[5] = {0};
    if (!skip(at, "\\u") || strspn(strncpy(digits, *at, 4), "0123456789abcdefABCDEF") < 4) {
        return false;
    }
    *at += 4;
    *unit = strtoul(digits, NULL, 16);
    return true;
}

// Writes `\uXXXX`, or a surrogate pair, as UTF-8. A zero would end the text early, and is a fault.
static bool read_character(const char **at, char **out) {
    uint32_t code, low;
    if (!read_unit(at, &code) || code == 0) return false;
    if (code >= 0xd800 && code < 0xe000) {
        if (code >= 0xdc00 || !read_unit(at, &low) || low < 0xdc00 || low >= 0xe000) return false;
        code = 0x10000 + ((code - 0xd800) << 10 | (low - 0xdc00));
    }
    static const uint8_t LEADS[] = {0, 0xc0, 0xe0, 0xf0};
    int more = (code >= 0x80) + (code >= 0x800) + (code >= 0x10000);
    *(*out)++ = (char)(LEADS[more] | code >> 6 * more);
    while (more-- > 0) *(*out)++ = (char)(0x80 | (code >> 6 * more & 0x3f));
    return true;
}

static bool read_string(const char **at, const char **text) {
    if (!skip(at, "\"")) return false;
    const char *end = *at;
    while (*end != '\0' && *end != '"') end += *end == '\\' && end[1] != '\0' ? 2 : 1;
    // No escape is shorter than what it stands for.
    char *out = oncue_alloc((size_t)(end - *at) + 1);
    *text = out;
    while (*at < end && (uint8_t)**at >= ' ') {
        const char *escape;
        if (**at != '\\') {
            *out++ = *(*at)++;
        } else if ((escape = memchr(ESCAPES, (*at)[1], sizeof ESCAPES - 1)) != NULL) {
            *out++ = ESCAPED[escape - ESCAPES];
            *at += 2;
        } else if (!read_character(at, &out)) {
            return false;
        }
    }
    return skip(at, "\"");
}

static bool read_number(const char **at, oncue_json_t *value) {
    const char *from = *at;
    skip(at, "-");
    if (!skip(at, "0") && !skip_digits(at)) return false;
    if (skip(at, ".") && !skip_digits(at)) return false;
    if (skip(at, "e") || skip(at, "E")) {
        if (!skip(at, "+")) skip(at, "-");
        if (!skip_digits(at)) return false;
    }
    const size_t length = (size_t)(*at - from);
    value->text = memcpy(oncue_alloc(length + 1), from, length);
    value->number = strtod(value->text, NULL);
    return isfinite(value->number);
}

static bool read_members(const char **at, oncue_json_t *whole, const char *close, int depth) {
    if (depth == MAX_DEPTH) return false;
    ++*at;
    skip_space(at);
    if (skip(at, close)) return true;
    const oncue_json_t **link = &whole->first;
    do {
        oncue_json_t *member = oncue_alloc(sizeof *member);
        *link = member;
        link = &member->next;
        if (whole->type == ONCUE_OBJECT) {
            skip_space(at);
            if (!read_string(at, &member->name)) return false;
            skip_space(at);
            if (!skip(at, ":")) return false;
        }
        if (!read_value(at, member, depth + 1)) return false;
        skip_space(at);
    } while (skip(at, ","));
    return skip(at, close);
}

static bool read_value(const char **at, oncue_json_t *value, int depth) {
    skip_space(at);
    switch (**at) {
    case '{':
        value->type = ONCUE_OBJECT;
        return read_members(at, value, "}", depth);
    case '[':
        value->type = ONCUE_ARRAY;
        return read_members(at, value, "]", depth);
    case '"':
        value->type = ONCUE_STRING;
        return read_string(at, &value->text);
    case 't':
    case 'f':
        value->type = ONCUE_BOOLEAN;
        value->boolean = skip(at, "true");
        return value->boolean || skip(at, "false");
    case 'n':
        value->type = ONCUE_NULL;
        return skip(at, "null");
    default:
        value->type = ONCUE_NUMBER;
        return read_number(at, value);
    }
}

oncue_error_t *oncue_parse(const char *text, const oncue_json_t **value) {
    oncue_json_t *whole = oncue_alloc(sizeof *whole);
    *value = whole;
    const char *at = text;
    skip(&at, "\ufeff");
    if (read_value(&at, whole, 0)) {
        skip_space(&at);
        if (*at == '\0') return NULL;
    }
    const char *what = *at == '\0' ? "end" : "character";
    return oncue_retry(0, "not JSON: unexpected %s at byte %td", what, at - text + 1);
}

const oncue_json_t *oncue_member(const oncue_json_t *object, const char *name) {
    static const oncue_json_t ABSENT = {.type = ONCUE_ABSENT};
    const oncue_json_t *found = &ABSENT;
    for (const oncue_json_t *member = object->first; member != NULL; member = member->next) {
        if (member->name != NULL && strcmp(member->name, name) == 0) found = member;
    }
    return found;
}

oncue_error_t *oncue_string(const oncue_json_t *object, const char *name, const char **text) {
    const oncue_json_t *member = oncue_member(object, name);
    *text = member->text;
    return member->type == ONCUE_STRING ? NULL : oncue_reject("\"%s\" must be a string", name);
}

oncue_error_t *oncue_integer(const oncue_json_t *object, const char *name, int64_t *number) {
    const oncue_json_t *member = oncue_member(object, name);
    if (member->type == ONCUE_NUMBER) {
        char *end;
        errno = 0;
        *number = strtoll(member->text, &end, 10);
        if (errno == 0 && *end == '\0') return NULL;
    }
    return oncue_reject("\"%s\" must be a whole number of 64 bits", name);
}

const char *oncue_quote(const char *text) {
    if (text == NULL) return "null";
    size_t size = sizeof "\"\"";
    for (const char *at = text; *at != '\0'; at++) {
        size += (uint8_t)*at < ' ' ? 6 : *at == '"' || *at == '\\' ? 2 : 1;
    }
    char *quoted = oncue_alloc(size), *out = quoted;
    *out++ = '"';
    for (; *text != '\0'; text++) {
        if ((uint8_t)*text < ' ') {
            out += sprintf(out, "\\u%04x", (unsigned)*text);
            continue;
        }
        if (*text == '"' || *text == '\\') *out++ = '\\';
        *out++ = *text;
    }
    *out = '"';
    return quoted;
}
