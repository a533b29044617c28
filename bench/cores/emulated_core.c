/* Preloaded into a server, this gives each of its event loops a private, slower core.
 *
 * CORE_SLOWDOWN says how much slower. When a loop is about to poll, the CPU time that its process
 * has used since the last poll is charged to the emulated core, multiplied by that factor, and the
 * loop sleeps until that core would have finished. The CPU clocks are multiplied too, so the server
 * sees the load of the emulated core.
 */
#define _GNU_SOURCE
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <dlfcn.h>
#include <signal.h>
#include <time.h>
#include <unistd.h>

#define SECOND 1000000000LL
#define LEAD_MAX (SECOND / 1500) /* a loop may be this far ahead: short sleeps are inexact */
#define CREDIT_MAX (SECOND / 300) /* it may catch up this much after it has overslept */
#define CHARGE_MAX (SECOND / 4)  /* so that imports and recovery do not look like a hang */

typedef int Clock(clockid_t, struct timespec *);

static __thread int64_t done_at, charged_cpu;

static int64_t factor(void) {
    static int64_t known;
    if (!known) {
        const char *text = getenv("CORE_SLOWDOWN");
        known = text && atoi(text) > 1 ? atoi(text) : 1;
    }
    return known;
}

static Clock *true_clock(void) {
    static Clock *known;
    return known ? known : (known = (Clock *)dlsym(RTLD_NEXT, "clock_gettime"));
}

static int64_t reading(clockid_t id) {
    struct timespec time;
    true_clock()(id, &time);
    return time.tv_sec * SECOND + time.tv_nsec;
}

static struct timespec as_timespec(int64_t nanoseconds) {
    return (struct timespec){.tv_sec = nanoseconds / SECOND, .tv_nsec = nanoseconds % SECOND};
}

int clock_gettime(clockid_t id, struct timespec *time) {
    if (id != CLOCK_PROCESS_CPUTIME_ID && id != CLOCK_THREAD_CPUTIME_ID)
        return true_clock()(id, time);
    *time = as_timespec(factor() * reading(id));
    return 0;
}

/* Returns whether it has slept. */
static int wait_for_core(void) {
    int64_t cpu = reading(CLOCK_PROCESS_CPUTIME_ID), now = reading(CLOCK_MONOTONIC);
    int64_t charge = cpu > charged_cpu ? factor() * (cpu - charged_cpu) : 0; /* 0 after a fork */
    charged_cpu = cpu;
    if (done_at < now - CREDIT_MAX - charge) done_at = now - CREDIT_MAX - charge;
    done_at += charge < CHARGE_MAX ? charge : CHARGE_MAX;
    if (done_at - now <= LEAD_MAX) return 0;
    struct timespec until = as_timespec(done_at);
    clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &until, NULL);
    charged_cpu = reading(CLOCK_PROCESS_CPUTIME_ID); /* the sleep is not the server's work */
    return 1;
}

int epoll_pwait(int fd, struct epoll_event *events, int size, int wait_ms, const sigset_t *mask) {
    if (wait_for_core()) wait_ms = 0; /* its timers may be due */
    int64_t before = reading(CLOCK_MONOTONIC);
    int count = syscall(SYS_epoll_pwait, fd, events, size, wait_ms, mask, _NSIG / 8);
    if (wait_ms) done_at += reading(CLOCK_MONOTONIC) - before; /* an idle core saves up nothing */
    return count;
}

int epoll_wait(int fd, struct epoll_event *events, int size, int wait_ms) {
    return epoll_pwait(fd, events, size, wait_ms, NULL);
}
