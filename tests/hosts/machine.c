/* Preloaded into each process: it slows or stalls flushes, and moves the time of day. */
#include "state.h"
#include <sys/syscall.h>
static int me, (*true_time)(clockid_t, struct timespec *);
__attribute__((constructor)) static void begin(void) {
    attach(), me = atoi(getenv("HOSTS_ME")), true_time = dlsym(RTLD_NEXT, "clock_gettime");
}
static int flush(long call, int fd) {
    while (host[me].stalled) usleep(5000);
    if (host[me].flush_s) usleep(host[me].flush_s * 1e6);
    return syscall(call, fd);
}
int fsync(int fd) { return flush(SYS_fsync, fd); }
int fdatasync(int fd) { return flush(SYS_fdatasync, fd); }
int clock_gettime(clockid_t clock, struct timespec *t) {
    if (!true_time) return syscall(SYS_clock_gettime, clock, t);
    int result = true_time(clock, t);
    if (clock == CLOCK_REALTIME) t->tv_sec += (long)host[me].ahead_s;
    return result;
}
