/* Makes a small PostgreSQL as slow as a large one. Loaded with LD_PRELOAD; slow_postgres.py describes the delays.

   The delays are mapped into memory, because reading them from a file would count as the progress of a hung process. */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

#define PAGE_BYTES 8192
#define STEP_US 50000
#define NEXT(name) ({ static __typeof__(name) *next; next ? next : (next = dlsym(RTLD_NEXT, #name)); })

enum { BACKLOG, CHECKPOINT, SHUTDOWN, PAGE_WRITE, PAGE_READ, FILE_SYNC, POSTMASTER, FIELDS };

static volatile int64_t *delays_us; /* negative: hang */
static const char *title = "";      /* PostgreSQL overwrites argv[0] in place */
static int single_user;

__attribute__((constructor)) static void attach(int argc, char **argv)
{
    const char *path = getenv("SLOW_POSTGRES_FILE");
    if (!path || strcmp(program_invocation_short_name, "postgres"))
        return;
    int fd = open(path, O_RDWR);
    delays_us = mmap(NULL, FIELDS * sizeof *delays_us, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (delays_us == MAP_FAILED)
        abort();
    close(fd);
    title = argv[0];
    single_user = argc > 1 && !strcmp(argv[1], "--single");
}

static int selected(void) { return !delays_us[POSTMASTER] || delays_us[POSTMASTER] == getppid(); }
static int checkpoints(void) { return (single_user || strstr(title, ": checkpointer")) && selected(); }
static int recovers(void) { return (single_user || strstr(title, ": startup")) && selected(); }

static int64_t now_us(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

/* Wait for `count` times the delay, which may change meanwhile. Unless it hangs, keep writing to `scratch`, if given. */
static void delay(int kind, int64_t count, int scratch)
{
    static const char page[PAGE_BYTES];
    int saved = errno;
    for (int64_t began = now_us(), each; count && (each = delays_us[kind]);) {
        int64_t left = each < 0 ? STEP_US : began + each * count - now_us();
        if (left <= 0)
            break;
        if (each > 0 && scratch >= 0)
            NEXT(pwrite)(scratch, page, sizeof page, 0);
        usleep(each < 0 ? 10 * STEP_US : left < STEP_US ? left : STEP_US);
    }
    errno = saved;
}

static void write_for(int kind)
{
    if (!delays_us[kind])
        return;
    int scratch = open("base", O_TMPFILE | O_WRONLY, 0600);
    uint32_t **wait_event = dlsym(RTLD_DEFAULT, "my_wait_event_info");
    **wait_event = 0x0A000000; /* PG_WAIT_IO, as during a real page write */
    delay(kind, 1, scratch);
    **wait_event = 0;
    close(scratch);
}

/* Every checkpoint and restartpoint lists this directory once, after fixing its redo position. */
DIR *opendir(const char *name)
{
    if (!single_user && checkpoints() && !strcmp(name, "pg_logical/snapshots")) {
        write_for(BACKLOG);
        delays_us[BACKLOG] = 0;
        write_for(strstr(title, "shutdown") ? SHUTDOWN : CHECKPOINT);
    }
    return NEXT(opendir)(name);
}

static size_t total(const struct iovec *parts, int count)
{
    size_t bytes = 0;
    while (count-- > 0)
        bytes += parts[count].iov_len;
    return bytes;
}

#define SLOW_CALL(name, Buffer, Count, applies, kind, bytes)       \
    ssize_t name(int fd, Buffer buffer, Count count, off_t offset) \
    {                                                              \
        if (applies)                                               \
            delay(kind, (bytes) / PAGE_BYTES, -1);                 \
        return NEXT(name)(fd, buffer, count, offset);              \
    }

/* Buffers are written one at a time. Larger writes fill a new WAL segment with zeros. */
#define SLOW_CALLS(suffix)                                                                                     \
    SLOW_CALL(pread##suffix, void *, size_t, recovers(), PAGE_READ, count)                                     \
    SLOW_CALL(preadv##suffix, const struct iovec *, int, recovers(), PAGE_READ, total(buffer, count))          \
    SLOW_CALL(pwrite##suffix, const void *, size_t, checkpoints() && count == PAGE_BYTES, PAGE_WRITE, count)   \
    SLOW_CALL(pwritev##suffix, const struct iovec *, int, checkpoints() && count == 1, PAGE_WRITE, buffer->iov_len)

SLOW_CALLS()
SLOW_CALLS(64)

int fsync(int fd)
{
    if (recovers() || (checkpoints() && strstr(title, "shutdown")))
        delay(FILE_SYNC, 1, -1);
    return NEXT(fsync)(fd);
}
