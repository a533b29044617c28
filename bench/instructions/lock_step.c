/* Preloaded into a server by world.py, so that its work does not depend on how fast it runs.
 *
 * STEP_CLOCK   A file with the time, which only the driver advances. Each reading adds 10 ns.
 * STEP_SOCKET  Where the driver listens. An idle event loop reports there, and waits for its turn.
 * STEP_CALL    The function with which that loop polls. Other loops, such as a supervisor's, run freely.
 * STEP_NUMBER  The seed of its random numbers.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

#define REAL(name) \
    static __typeof__(name) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #name)
#define SECOND 1000000000LL

static volatile struct { long long monotonic_ns, wall_offset_ns; } *shared;
static long long last_ns;
static unsigned long long seed;
static const char *stepped_call = "", *driver_path;
static int driver = -1;

__attribute__((constructor)) static void begin(void) {
    int file = open(getenv("STEP_CLOCK"), O_RDONLY);
    shared = mmap(NULL, sizeof *shared, PROT_READ, MAP_SHARED, file, 0);
    close(file);
    /* Redis overwrites its environment with its process title. */
    stepped_call = strdup(getenv("STEP_CALL"));
    driver_path = strdup(getenv("STEP_SOCKET"));
    seed = atoi(getenv("STEP_NUMBER"));
}

/* Clocks */

static long long now_ns(void) {
    if (shared->monotonic_ns > last_ns) last_ns = shared->monotonic_ns;
    return last_ns += 10;
}

static struct timespec as_time(long long ns) { return (struct timespec){ns / SECOND, ns % SECOND}; }

static int real_clock(clockid_t clock, struct timespec *time) {
    REAL(clock_gettime);
    return real(clock, time);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int is_wall = clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE;
    int is_monotonic =
        clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_COARSE || clock == CLOCK_BOOTTIME;
    if (!shared || !(is_wall || is_monotonic)) return real_clock(clock, time);
    *time = as_time(now_ns() + (is_wall ? shared->wall_offset_ns : 0));
    return 0;
}

/* Sleeps and lock timeouts keep their real lengths. */

static struct timespec real_deadline(const struct timespec *deadline) {
    struct timespec now;
    if (deadline->tv_sec > SECOND) return *deadline; /* on the wall clock */
    real_clock(CLOCK_MONOTONIC, &now);
    return as_time((now.tv_sec + deadline->tv_sec) * SECOND + now.tv_nsec + deadline->tv_nsec - last_ns);
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    REAL(clock_nanosleep);
    struct timespec later = flags & TIMER_ABSTIME ? real_deadline(time) : *time;
    return real(clock, flags, &later, left);
}

int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *time) {
    REAL(sem_clockwait);
    struct timespec later = real_deadline(time);
    return real(semaphore, clock, &later);
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *time) {
    REAL(pthread_cond_timedwait);
    struct timespec later = real_deadline(time);
    return real(condition, mutex, &later);
}

/* Random numbers. Those of 63 bits get their top bit: that is the expensive half in compiled code. */

ssize_t getrandom(void *buffer, size_t size, unsigned flags) {
    static unsigned long long state;
    for (size_t at = 0; at < size; at++) {
        state = state * 6364136223846793005ULL + 2 * seed + 1;
        ((char *)buffer)[at] = state >> 56 | (size == 8 && !at) << 7;
    }
    return size;
}

/* Turns */

/* Report whether the last turn had work ('w') or not ('i'), and obey the driver until the next. */
static void await_turn(char report) {
    if (driver < 0) {
        struct sockaddr_un address = {AF_UNIX};
        strncpy(address.sun_path, driver_path, sizeof address.sun_path - 1);
        driver = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
        if (connect(driver, (struct sockaddr *)&address, sizeof address)) _exit(97);
    }
    for (char order = 0; order != 't';) {
        ssize_t count = write(driver, &report, 1);
        while ((count = read(driver, &order, 1)) < 0 && errno == EINTR) {}
        if (count != 1) _exit(98);
        if (order == 's') CALLGRIND_START_INSTRUMENTATION;
        if (order == 'z') CALLGRIND_ZERO_STATS;
        if (order == 'd') CALLGRIND_DUMP_STATS;
    }
}

static int poll_as(const char *call, int poller, struct epoll_event *events, int count, int timeout_ms,
                   const sigset_t *mask) {
    REAL(epoll_pwait);
    if (!timeout_ms || strcmp(call, stepped_call)) return real(poller, events, count, timeout_ms, mask);
    long long deadline_ns = now_ns() + timeout_ms * 1000000LL;
    for (char report = 'w';; report = 'i') {
        int found = real(poller, events, count, 0, mask);
        if (found || (timeout_ms > 0 && shared->monotonic_ns >= deadline_ns)) return found;
        await_turn(report);
    }
}

int epoll_pwait(int poller, struct epoll_event *events, int count, int timeout_ms, const sigset_t *mask) {
    return poll_as("epoll_pwait", poller, events, count, timeout_ms, mask);
}

int epoll_wait(int poller, struct epoll_event *events, int count, int timeout_ms) {
    return poll_as("epoll_wait", poller, events, count, timeout_ms, NULL);
}
