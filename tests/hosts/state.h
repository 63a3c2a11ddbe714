/* The settings and counters of all hosts, in a mapped file. `Host` in hosts.py has the same layout. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>
static volatile struct { double delay_s[10], loss[10], sent[10], bytes_per_s, idle_s, forgot_s, flush_s, stalled, ahead_s; } *host;
static void attach(void) {
    int fd = open(getenv("HOSTS_STATE"), O_RDWR);
    host = mmap(0, 10 * sizeof *host, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    close(fd);
}
