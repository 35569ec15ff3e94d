// Refuses locales and local time zones. wasi-libc accepts any locale name and any value of TZ, but
// always applies the rules of the C locale and of UTC. build.sh redirects the calls with --wrap.

#define _DEFAULT_SOURCE
#include <errno.h>
#include <locale.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

char *__real_setlocale(int category, const char *name);
locale_t __real_newlocale(int mask, const char *name, locale_t base);
int __real_setenv(const char *name, const char *value, int overwrite);
int __real_putenv(char *assignment);

// Returns whether the first `length` bytes of `name` are in `list`, which ends with NULL.
static bool is_listed(const char *name, size_t length, const char *const *list) {
    for (; *list != NULL; list++) {
        if (strlen(*list) == length && strncasecmp(name, *list, length) == 0) return true;
    }
    return false;
}

static bool is_c_locale(const char *name) {
    static const char *const NAMES[] = {"C", "POSIX", "C.UTF-8", "C.UTF8", NULL};
    // The result of a query for LC_ALL has one name for each category.
    for (size_t length;; name += length + 1) {
        length = strcspn(name, ";");
        if (!is_listed(name, length, NAMES)) return false;
        if (name[length] == '\0') return true;
    }
}

static const char *variable_or(const char *name, const char *fallback) {
    const char *value = getenv(name);
    return value != NULL && *value != '\0' ? value : fallback;
}

// Returns whether `name` selects a C locale for every category in `mask`.
static bool exists(int mask, const char *name) {
    static const char *const VARIABLES[] = {
        [LC_CTYPE] = "LC_CTYPE",       [LC_NUMERIC] = "LC_NUMERIC",
        [LC_TIME] = "LC_TIME",         [LC_COLLATE] = "LC_COLLATE",
        [LC_MONETARY] = "LC_MONETARY", [LC_MESSAGES] = "LC_MESSAGES",
    };
    if (*name != '\0') return is_c_locale(name);
    for (int category = 0; category < LC_ALL; category++) {
        name = variable_or("LC_ALL", variable_or(VARIABLES[category], variable_or("LANG", "C")));
        if ((mask & 1 << category) != 0 && !is_c_locale(name)) return false;
    }
    return true;
}

char *__wrap_setlocale(int category, const char *name) {
    if (category < 0 || category > LC_ALL) return NULL;
    const int mask = category == LC_ALL ? LC_ALL_MASK : 1 << category;
    return name == NULL || exists(mask, name) ? __real_setlocale(category, name) : NULL;
}

locale_t __wrap_newlocale(int mask, const char *name, locale_t base) {
    if (exists(mask, name)) return __real_newlocale(mask, name, base);
    errno = ENOENT;
    return (locale_t)0;
}

// Aborts instead of returning an error, because programs rarely check the result of setenv.
static void require_utc(const char *zone) {
    static const char *const NAMES[] = {"", "UTC", "GMT", "Etc/UTC", "Etc/GMT", NULL};
    const char *name = zone + (*zone == ':');
    // A name may end with an offset of zero, as in "UTC0" and "Etc/GMT+0".
    size_t length = strlen(name);
    while (length > 0 && strchr("+-0:", name[length - 1]) != NULL) length--;
    if (is_listed(name, length, NAMES)) return;
    fprintf(stderr, "cannot set TZ to \"%s\": a handler's local time is always UTC\n", zone);
    abort();
}

int __wrap_setenv(const char *name, const char *value, int overwrite) {
    if (name != NULL && strcmp(name, "TZ") == 0) require_utc(value);
    return __real_setenv(name, value, overwrite);
}

int __wrap_putenv(char *assignment) {
    if (strncmp(assignment, "TZ=", 3) == 0) require_utc(assignment + 3);
    return __real_putenv(assignment);
}
