// Corrects iconv. Older versions of wasi-libc convert in the current locale, which corrupts memory
// unless that locale is UTF-8. All versions write '*' for a character that the target encoding
// lacks, whereas programs written for glibc expect an error. build.sh redirects calls with --wrap.

#include <ctype.h>
#include <errno.h>
#include <iconv.h>
#include <locale.h>
#include <stdbool.h>
#include <stdlib.h>

#define FAILED ((size_t)-1)

iconv_t __real_iconv_open(const char *to, const char *from);
size_t __real_iconv(iconv_t converter, char **in, size_t *in_left, char **out, size_t *out_left);

// Compares as wasi-libc does, ignoring case and punctuation. `prefix` is in lower case.
static bool has_prefix(const char *name, const char *prefix) {
    for (; *prefix != '\0' && *name != '\0'; name++) {
        const unsigned char letter = (unsigned char)*name;
        if (isalnum(letter) && tolower(letter) != *prefix++) return false;
    }
    return *prefix == '\0';
}

static bool is_east_asian(const char *name) {
    static const char *const PREFIXES[] = {"big5",  "bigfive", "cp932",   "cp936", "cp949",
                                           "cp950", "euc",     "iso2022", "gb",    "ks",
                                           "shift", "sjis",    NULL};
    for (const char *const *prefix = PREFIXES; *prefix != NULL; prefix++) {
        if (has_prefix(name, *prefix)) return true;
    }
    return false;
}

// Refuses the conversions that wasi-libc gets wrong. UCS-2 loses characters above U+FFFF. The East
// Asian decoders accept invalid input, and one then writes outside its buffer (CVE-2025-26519).
iconv_t __wrap_iconv_open(const char *to, const char *from) {
    if (!has_prefix(to, "ucs2") && !is_east_asian(to) && !is_east_asian(from)) {
        return __real_iconv_open(to, from);
    }
    errno = EINVAL;
    return (iconv_t)-1;
}

// Converts one character at a time, so that an error leaves the pointers at the failing character.
static size_t convert(iconv_t converter, char **in, size_t *in_left, char **out, size_t *out_left) {
    for (size_t offered = 1; *in_left > 0;) {
        char *from = *in, *to = *out;
        size_t unread = offered, room = *out_left;
        const size_t replaced = __real_iconv(converter, &from, &unread, &to, &room);
        if (replaced != 0 && replaced != FAILED) {
            errno = EILSEQ;
            return FAILED;
        }
        *in_left -= offered - unread;
        *in = from;
        *out = to;
        *out_left = room;
        // EINVAL means that the character continues in the next byte.
        if (replaced == FAILED && (errno != EINVAL || unread == *in_left)) return FAILED;
        offered = unread + 1;
    }
    return 0;
}

// Forgets the byte order of the previous text, which wasi-libc would keep. This
// relies on musl's layout: a descriptor with an even value points to such a structure.
static void reset(iconv_t converter) {
    struct stateful {
        iconv_t base;
        unsigned state;
    };
    if ((size_t)converter % 2 == 0) ((struct stateful *)converter)->state = 0;
}

size_t __wrap_iconv(iconv_t converter, char **in, size_t *in_left, char **out, size_t *out_left) {
    if (in == NULL || *in == NULL) {
        reset(converter);
        return 0;
    }
    // Older versions of wasi-libc ignore uselocale here, so the global locale must change.
    const bool is_utf8 = MB_CUR_MAX > 1;
    if (!is_utf8) setlocale(LC_CTYPE, "C.UTF-8");
    const size_t result = convert(converter, in, in_left, out, out_left);
    if (!is_utf8) setlocale(LC_CTYPE, "C");
    return result;
}
