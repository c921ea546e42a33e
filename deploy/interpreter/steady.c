/* Deterministic replacements for the clock and the random source, which the build preloads into the compiler. The build runs
   the interpreter once and snapshots its memory, so it is reproducible only if these values are constant. */
#include <string.h>
#include <sys/types.h>
#include <time.h>

ssize_t getrandom(void *to, size_t size, unsigned flags) {
    (void)flags;
    memset(to, 7, size);
    return (ssize_t)size;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    (void)clock;
    now->tv_sec = 1000000000;
    now->tv_nsec = 0;
    return 0;
}
