// A library for LD_PRELOAD that shifts the clocks of one process. The file CLOCK_SHIFTS holds two numbers of seconds: the
// error of the system clock, and the time for which the machine seems to have been suspended.

#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *shifts;

__attribute__((constructor)) static void map_shifts(void) {
    int file = open(getenv("CLOCK_SHIFTS"), O_RDONLY);
    shifts = mmap(NULL, 2 * sizeof *shifts, PROT_READ, MAP_SHARED, file, 0);
    if (shifts == MAP_FAILED) abort();
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int status = syscall(SYS_clock_gettime, clock, time);
    if (shifts && clock == CLOCK_REALTIME) time->tv_sec += shifts[0] + shifts[1];
    if (shifts && clock == CLOCK_BOOTTIME) time->tv_sec += shifts[1];
    return status;
}
