// A library for LD_PRELOAD that appends each completed fsync to the file DISK_SYNCS, and that disturbs the writes below the
// directory DISK_FAULT_DIRECTORY or kills the process before an fsync. The first byte of the file DISK_FAULT selects the fault.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <unistd.h>

enum { NONE, SLOW, FULL, CRASH_IN_MANIFEST, CRASH_IN_CLOSED_LOG };

static const volatile char *fault;
static const char *directory;
static int syncs;
static ssize_t (*real_write)(int, const void *, size_t);
static int (*real_fsync)(int), (*real_fdatasync)(int);

__attribute__((constructor)) static void open_files(void) {
    real_write = dlsym(RTLD_NEXT, "write");
    real_fsync = dlsym(RTLD_NEXT, "fsync");
    real_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
    directory = getenv("DISK_FAULT_DIRECTORY");
    syncs = open(getenv("DISK_SYNCS"), O_WRONLY | O_APPEND | O_CLOEXEC);
    int file = open(getenv("DISK_FAULT"), O_RDONLY);
    fault = mmap(NULL, 1, PROT_READ, MAP_SHARED, file, 0);
    if (syncs < 0 || fault == MAP_FAILED) abort();
    close(file);
}

static int has_in_path(int file, const char *part) {
    char link[32], path[PATH_MAX] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", file);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, part) != NULL;
}

// A background thread of RocksDB syncs a closed log before it flushes the memtables.
static int is_background_thread(void) {
    char name[16] = {0};
    return prctl(PR_GET_NAME, name) == 0 && strncmp(name, "rocksdb", 7) == 0;
}

// A flush first writes a short record, which rarely spans sectors, and then its list of files.
static int is_long_manifest_write(int file) {
    static off_t last_size;
    if (!has_in_path(file, "/MANIFEST-")) return 0;
    off_t before = last_size;
    last_size = lseek(file, 0, SEEK_CUR);
    return before > 0 && last_size - before > 256;
}

ssize_t write(int file, const void *bytes, size_t count) {
    char current = *fault;
    if ((current == SLOW || current == FULL) && has_in_path(file, directory)) {
        if (current == FULL) return errno = ENOSPC, -1;
        usleep(500000);
    }
    return real_write(file, bytes, count);
}

// Records the inode, its time of birth, which tells the files of a reused inode apart, and the size before the sync. A log
// can end with zeros that later commits overwrite, so only the part before RocksDB's offset counts.
static int record(int (*sync)(int), int file) {
    int is_log = has_in_path(file, "/db/") && has_in_path(file, ".log");
    if (*fault == CRASH_IN_MANIFEST ? is_long_manifest_write(file) : *fault == CRASH_IN_CLOSED_LOG && is_log && is_background_thread()) {
        // Commits continue meanwhile.
        usleep(20000);
        raise(SIGKILL);
    }
    struct statx status = {0};
    statx(file, "", AT_EMPTY_PATH, STATX_INO | STATX_BTIME | STATX_SIZE, &status);
    if (is_log && lseek(file, 0, SEEK_CUR) > 0) status.stx_size = lseek(file, 0, SEEK_CUR);
    if (sync(file) != 0) return -1;
    unsigned long long born = status.stx_btime.tv_sec * 1000000000ULL + status.stx_btime.tv_nsec;
    unsigned long long entry[] = {status.stx_ino, born, status.stx_size};
    if (real_write(syncs, entry, sizeof entry) != sizeof entry) abort();
    return 0;
}

int fsync(int file) { return record(real_fsync, file); }

int fdatasync(int file) { return record(real_fdatasync, file); }
