// Seeds the C library's random numbers for each instance. A message has an instance of its own, so
// without this rand() would give every message the same numbers.

#define _DEFAULT_SOURCE
#include <stdlib.h>
#include <unistd.h>

__attribute__((constructor)) static void seed(void) {
    struct {
        unsigned rand, random;
        unsigned short rand48[3];
    } seeds;
    if (getentropy(&seeds, sizeof seeds) != 0) {
        abort();
    }
    srand(seeds.rand);
    srandom(seeds.random);
    seed48(seeds.rand48);
}
