#define _GNU_SOURCE
#include "intercepted_calls.h"

#include <dlfcn.h>
#include <errno.h>
#include <sched.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <unistd.h>

typedef long (*real_function)(long, long, long, long, long, long, long);

#define NAME(name) #name,
static const char *const names[] = {INTERCEPTED_NUMBER_CALLS(NAME) INTERCEPTED_POINTER_CALLS(NAME)};
static real_function functions[sizeof names / sizeof *names];
static InterceptedHandler handler;
static __thread void *current;

void intercepted_set_handler(InterceptedHandler given) { handler = given; }

void *intercepted_enter(void *process) {
    void *previous = current;
    current = process;
    return previous;
}

long intercepted_forward(InterceptedCall call, const long *a) {
    if (!functions[call]) functions[call] = (real_function)dlsym(RTLD_NEXT, names[call]);
    return functions[call](a[0], a[1], a[2], a[3], a[4], a[5], a[6]);
}

void intercepted_stay_on_processor(void) {
    cpu_set_t processors;
    CPU_ZERO(&processors);
    CPU_SET(sched_getcpu(), &processors);
    sched_setaffinity(0, sizeof processors, &processors);
}

unsigned long intercepted_event_token(const void *event) { return ((const struct epoll_event *)event)->data.u64; }

void intercepted_set_event(void *events, long index, unsigned long token) {
    ((struct epoll_event *)events)[index] = (struct epoll_event){.events = EPOLLIN, .data.u64 = token};
}

/// The Swift runtime takes its locks by syscall(2), and allocators ask sysconf(3) for the size of a page.
static int is_simulated(InterceptedCall call, long first) {
    switch (call) {
    case intercepted_syscall:
        return first == SYS_getrandom || first == SYS_pidfd_open || first == intercepted_epoll_wait_number;
    case intercepted_sysconf:
        return (int)first == _SC_PHYS_PAGES || (int)first == _SC_NPROCESSORS_ONLN;
    default:
        return 1;
    }
}

static long dispatch(InterceptedCall call, const long *arguments, long failure) {
    if (!current || !is_simulated(call, arguments[0])) return intercepted_forward(call, arguments);
    int code = errno;
    void *process = intercepted_enter(0);
    long result = handler(process, call, arguments);
    intercepted_enter(process);
    errno = result < 0 && result > -4096 ? (int)-result : code;
    return result < 0 && result > -4096 ? failure : result;
}

// The label gives each function the name of the real one, whose declaration has other types.
#define REPLACE(name, failure)                                                        \
    long replaced_##name(long, long, long, long, long, long, long) __asm__(#name);    \
    long replaced_##name(long a, long b, long c, long d, long e, long f, long g) {    \
        const long arguments[] = {a, b, c, d, e, f, g};                               \
        return dispatch(intercepted_##name, arguments, failure);                      \
    }
#define REPLACE_NUMBER(name) REPLACE(name, -1)
#define REPLACE_POINTER(name) REPLACE(name, 0)

INTERCEPTED_NUMBER_CALLS(REPLACE_NUMBER)
INTERCEPTED_POINTER_CALLS(REPLACE_POINTER)
