/* Carries packets between the TUN devices of the hosts, with delay, loss, a rate and a NAT. */
#include "state.h"
#define QUEUE_S 0.05 /* a thin link drops a packet that would wait longer */
struct packet { struct packet *next; double due; int size; unsigned char data[1500]; } *first[100], *last[100];
static double busy[2][10], seen[1 << 20];
static double now(void) { struct timespec t; clock_gettime(CLOCK_MONOTONIC, &t); return t.tv_sec + t.tv_nsec / 1e9; }
static int passes_link(int way, int h, struct packet *p) {
    if (!host[h].bytes_per_s) return 1;
    if (busy[way][h] > p->due + QUEUE_S) return 0;
    p->due = busy[way][h] = (busy[way][h] > p->due ? busy[way][h] : p->due) + p->size / host[h].bytes_per_s;
    return 1;
}
static int passes_nat(int a, int b, struct packet *p) {
    unsigned char *tcp = p->data + 20;
    unsigned x = a << 16 | tcp[0] << 8 | tcp[1], y = b << 16 | tcp[2] << 8 | tcp[3];
    double *at = &seen[(a < b ? x * 7919u + y : y * 7919u + x) * 2654435761u >> 12], idle = host[a].idle_s + host[b].idle_s;
    if (!(tcp[13] & 2) && (*at <= host[a].forgot_s || *at <= host[b].forgot_s || (idle && p->due - *at > idle))) return *at = 0;
    *at = p->due;
    return 1;
}
int main(int count, char **fds) {
    struct pollfd in[10] = {{0, POLLIN}};
    struct packet *p = malloc(sizeof *p);
    attach();
    for (int h = 1; h < count; h++) in[h] = (struct pollfd){atoi(fds[h]), POLLIN};
    while (!in[0].revents) { /* until the test's pipe closes */
        double t = now(), wait = 0.5;
        for (int q = 0; q < 100; q++) {
            for (struct packet *d; (d = first[q]) && d->due <= t; first[q] = d->next, free(d)) write(in[q % 10].fd, d->data, d->size);
            if (first[q] && first[q]->due - t < wait) wait = first[q]->due - t;
        }
        ppoll(in, count, &(struct timespec){0, wait * 1e9}, 0);
        for (int a = 1; a < count; a++)
            for (int n = 0; in[a].revents && n < 64 && (p->size = read(in[a].fd, p->data, 1500)) > 0; n++) {
                int b = p->data[19], q = a * 10 + b;
                p->due = now(), p->next = 0;
                if (p->data[0] != 0x45 || b < 1 || b >= count || drand48() < host[a].loss[b]) continue;
                if (!passes_nat(a, b, p) || !passes_link(0, a, p) || !passes_link(1, b, p)) continue;
                p->due += host[a].delay_s[b], host[a].sent[b] += p->size;
                if (first[q]) last[q]->next = p; else first[q] = p;
                last[q] = p, p = malloc(sizeof *p);
            }
    }
}
