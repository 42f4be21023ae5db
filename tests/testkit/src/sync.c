/* Slows down the disk of some files: fdatasync returns only after the number of milliseconds in the file SYNC_DELAY_FILE
   (eight bytes in native byte order), for files whose paths end with SYNC_DELAY_OF. A smaller number takes effect
   immediately, so that a disk can hang and recover. Built with `cc -shared -fPIC`, loaded with LD_PRELOAD. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <limits.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static volatile int64_t none = 0;
static volatile int64_t *delay_ms = &none;
static const char *suffix = "";

__attribute__((constructor)) static void load(void) {
    const char *path = getenv("SYNC_DELAY_FILE");
    int file = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    suffix = getenv("SYNC_DELAY_OF");
    if (file < 0 || !suffix)
        _exit(97);
    void *map = mmap(NULL, sizeof(int64_t), PROT_READ, MAP_SHARED, file, 0);
    close(file);
    if (map == MAP_FAILED)
        _exit(98);
    delay_ms = map;
}

static int is_slow(int fd) {
    char link[64], path[PATH_MAX];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t length = readlink(link, path, sizeof path);
    size_t end = strlen(suffix);
    return length >= (ssize_t)end && !memcmp(path + length - end, suffix, end);
}

int fdatasync(int fd) {
    const struct timespec step = {.tv_nsec = 5000000};
    if (is_slow(fd))
        for (int64_t waited_ms = 0; waited_ms < *delay_ms; waited_ms += 5)
            nanosleep(&step, NULL);
    return (int)syscall(SYS_fdatasync, fd);
}
