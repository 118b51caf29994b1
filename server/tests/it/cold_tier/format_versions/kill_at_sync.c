// A library for LD_PRELOAD that sends SIGKILL to its process before the KILL_AT_SYNC-th fsync of RocksDB's write-ahead log.

#define _GNU_SOURCE
#include <limits.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int sync_or_kill(long call, int file) {
    static atomic_int syncs;
    char link[32], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    int is_log = readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/db/") && strstr(path, ".log");
    if (is_log && ++syncs == atoi(getenv("KILL_AT_SYNC"))) raise(SIGKILL);
    return syscall(call, file);
}

int fsync(int file) { return sync_or_kill(SYS_fsync, file); }

int fdatasync(int file) { return sync_or_kill(SYS_fdatasync, file); }
