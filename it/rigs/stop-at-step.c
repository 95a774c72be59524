/* Stops a thread before the Nth call that changes or syncs storage. CombinationsIT preloads it into a server.
 *
 * Counting begins when the symbolic link $STOP_AT_STEP exists; its text is N. The stopped thread creates the link
 * $STOP_AT_STEP.reached, whose text is the call's name. All other threads continue. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/uio.h>
#include <unistd.h>

static atomic_int steps, writes;

/* Of the writes, only the 1st, 4th, 16th and so on are steps, so that a copy has a few. */
static void step(const char *call, int is_write) {
    const char *link = getenv("STOP_AT_STEP");
    char text[4096];
    ssize_t length = link ? readlink(link, text, sizeof text - 1) : -1;
    if (length < 0) return;
    text[length] = 0;
    int number = is_write ? ++writes : 1;
    if ((number & (number - 1)) || __builtin_ctz(number) % 2 || ++steps != atoi(text)) return;
    snprintf(text, sizeof text, "%s.reached", link);
    if (symlink(call, text)) abort();
    for (;;) pause();
}

#define STEP(type, name, parameters, arguments, counts, is_write) \
    type name parameters {                                        \
        if (counts) step(#name, is_write);                        \
        return ((type(*) parameters)dlsym(RTLD_NEXT, #name))arguments; \
    }

STEP(int, fsync, (int fd), (fd), 1, 0)
STEP(int, fdatasync, (int fd), (fd), 1, 0)
STEP(int, ftruncate, (int fd, off_t length), (fd, length), 1, 1)
STEP(int, rename, (const char *from, const char *to), (from, to), 1, 0)
STEP(int, link, (const char *from, const char *to), (from, to), 1, 0)
STEP(int, unlink, (const char *path), (path), access(path, F_OK) == 0, 0)
STEP(ssize_t, pwrite64, (int fd, const void *bytes, size_t count, off64_t at), (fd, bytes, count, at), 1, 1)
/* Data for an NBD server, but not a reply of the monitor. */
STEP(ssize_t, write, (int fd, const void *bytes, size_t count), (fd, bytes, count), count >= 16384, 1)
STEP(ssize_t, writev, (int fd, const struct iovec *parts, int count), (fd, parts, count),
     count > 0 && parts[count - 1].iov_len >= 16384, 1)
