// A machine's own wall clock, for /etc/ld.so.preload: the kernel has one for all namespaces.
//
// A file holds two offsets in seconds, of the wall clock and of CLOCK_BOOTTIME, which a sleep adds to. It is mapped at the start,
// so a process that confines itself later still follows it.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

static const int64_t none[2];
static const volatile int64_t *offsets = none;
static int (*real_clock)(clockid_t, struct timespec *);
static int (*real_timer)(timer_t, int, const struct itimerspec *, struct itimerspec *);
// The timer by which a sidecar hears of steps, and the offset that it has last heard of.
static int step_timer = -1;
static int64_t heard;

__attribute__((constructor)) static void begin(void) {
    real_clock = dlsym(RTLD_NEXT, "clock_gettime");
    real_timer = dlsym(RTLD_NEXT, "timer_settime");
    const char *path = getenv("TEST_CLOCK");
    int file = open(path ? path : "/usr/lib/clock.offsets", O_RDONLY | O_CLOEXEC);
    if (file < 0) return;
    void *mapped = mmap(NULL, sizeof none, PROT_READ, MAP_SHARED, file, 0);
    if (mapped != MAP_FAILED) offsets = mapped;
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int result = real_clock ? real_clock(clock, now) : (int)syscall(SYS_clock_gettime, clock, now);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) now->tv_sec += offsets[0];
    if (clock == CLOCK_BOOTTIME) now->tv_sec += offsets[1];
    return result;
}

time_t time(time_t *copy) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (copy) *copy = now.tv_sec;
    return now.tv_sec;
}

int gettimeofday(struct timeval *restrict value, void *restrict zone) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    *value = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    (void)zone;
    return 0;
}

// A lease ends at a time of CLOCK_BOOTTIME.
int timer_settime(timer_t timer, int flags, const struct itimerspec *value, struct itimerspec *old) {
    struct itimerspec real = *value;
    if (flags & TIMER_ABSTIME && real.it_value.tv_sec > offsets[1]) real.it_value.tv_sec -= offsets[1];
    return real_timer(timer, flags, &real, old);
}

// The kernel cancels such a timer at a step. Here it ticks, and `read` compares the offsets.
int timerfd_settime(int timer, int flags, const struct itimerspec *value, struct itimerspec *old) {
    static const struct itimerspec ticks = {{0, 250000000}, {0, 250000000}};
    if (flags & TFD_TIMER_CANCEL_ON_SET && value->it_value.tv_sec == (time_t)1 << 40) {
        step_timer = timer;
        heard = offsets[0];
        return (int)syscall(SYS_timerfd_settime, timer, 0, &ticks, old);
    }
    return (int)syscall(SYS_timerfd_settime, timer, flags, value, old);
}

ssize_t read(int file, void *bytes, size_t count) {
    ssize_t result = syscall(SYS_read, file, bytes, count);
    if (file != step_timer || file < 0) return result;
    int64_t offset = offsets[0];
    errno = offset == heard ? EAGAIN : ECANCELED;
    heard = offset;
    return -1;
}
