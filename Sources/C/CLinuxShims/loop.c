// Sockets of our own in the epoll of a SwiftNIO event loop.
//
// Theory of operation
//
//   A channel of NIO's costs a socket more than all else that the sidecar does for it, and an epoll inside NIO's
//   would need two more system calls for each event. So our sockets are members of NIO's own epoll. NIO makes and
//   asks it by epoll_create(3) and epoll_wait(3), whose place is taken by the functions below in all executables
//   that are linked with this file:
//
//       NIO ── epoll_wait ──▶ the kernel ──┬── its own events ──▶ NIO
//                                          └── ours (`OURS`) ──▶ `listener`
//
//   Where both came, ours are held until NIO asks again, since it relies on nothing having changed between the
//   kernel's answer and its own look at it. NIO's are level-triggered: whoever leaves them out is told again.
//   Other epolls of the process, and threads without a listener, have the kernel's answer as it is.

#define _GNU_SOURCE
#include "loop.h"
#include "processes.h"

#include <errno.h>
#include <sched.h>
#include <stddef.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define CAPACITY 128

static __thread struct {
    /// 0 where this thread has no event loop.
    int epoll;
    mesh_loop_listener listener;
    void *context;
    int held;
    int releases_memory;
    /// Nanoseconds: how long the next wait may poll, and how long the last one did.
    uint64_t may_poll, polled;
    struct mesh_readiness ready[CAPACITY];
} loop;

// NIO's tokens are a registration's number and a descriptor, which is never negative: not both of these bits.
static const uint64_t OURS = 1ull << 63 | 1ull << 31;

static int wait_for(int epoll, struct epoll_event *events, int capacity, int milliseconds) {
    if (loop.releases_memory && milliseconds != 0) {
        loop.releases_memory = 0;
        mesh_release_start_memory();
    }
#ifdef SYS_epoll_wait
    return (int)syscall(SYS_epoll_wait, epoll, events, capacity, milliseconds);
#else
    return (int)syscall(SYS_epoll_pwait, epoll, events, capacity, milliseconds, NULL, 8);
#endif
}

static uint64_t nanoseconds(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return (uint64_t)time.tv_sec * 1000000000 + (uint64_t)time.tv_nsec;
}

static int poll_and_wait(int epoll, struct epoll_event *events, int capacity, int milliseconds) {
    uint64_t limit = milliseconds == 0 ? 0 : loop.may_poll;
    loop.may_poll = 0;
    int count = 0;
    if (limit > 0) {
        uint64_t start = nanoseconds();
        do {
            // The program that is to answer may have been woken on this processor.
            sched_yield();
            count = wait_for(epoll, events, capacity, 0);
            loop.polled = nanoseconds() - start;
        } while (count == 0 && loop.polled < limit);
    }
    return count != 0 ? count : wait_for(epoll, events, capacity, milliseconds);
}

void mesh_loop_poll_next(uint64_t limit) { loop.may_poll = limit; }

uint64_t mesh_loop_take_polled(void) {
    uint64_t polled = loop.polled;
    loop.polled = 0;
    return polled;
}

int epoll_create(int size) {
    (void)size;
    int epoll = epoll_create1(EPOLL_CLOEXEC);
    loop.epoll = epoll > 0 ? epoll : 0;
    loop.listener = NULL;
    loop.held = 0;
    return epoll;
}

/// The listener may ask for all of this again.
static int tell(void) {
    struct mesh_readiness ready[CAPACITY];
    int count = loop.held;
    memcpy(ready, loop.ready, (size_t)count * sizeof *ready);
    loop.held = 0;
    if (count > 0 && loop.listener != NULL) {
        loop.listener(loop.context, ready, count);
    }
    return count;
}

/// Keeps ours, and returns how many others are left in `events`.
static int hold(struct epoll_event *events, int count) {
    int others = 0;
    for (int index = 0; index < count; index++) {
        uint64_t token = events[index].data.u64;
        if ((token & OURS) == OURS) {
            loop.ready[loop.held].descriptor = (int)(token & 0x7fffffff);
            loop.ready[loop.held].events = events[index].events;
            loop.held++;
        } else {
            events[others++] = events[index];
        }
    }
    return others;
}

int epoll_wait(int epoll, struct epoll_event *events, int capacity, int milliseconds) {
    if (epoll != loop.epoll || loop.listener == NULL) {
        return wait_for(epoll, events, capacity, milliseconds);
    }
    // What they made others do is the event loop's next turn.
    if (tell() > 0) {
        return 0;
    }
    int count = poll_and_wait(epoll, events, capacity < CAPACITY ? capacity : CAPACITY, milliseconds);
    if (count <= 0) {
        return count;
    }
    int others = hold(events, count);
    if (others == 0) {
        tell();
    }
    return others;
}

int mesh_loop_listen(mesh_loop_listener listener, void *context) {
    if (loop.epoll == 0) {
        errno = ENXIO;
        return -1;
    }
    loop.listener = listener;
    loop.context = context;
    loop.held = 0;
    return 0;
}

void mesh_loop_release_memory(void) { loop.releases_memory = 1; }

int mesh_loop_want(int descriptor, uint32_t events, int is_known) {
    if (events == 0) {
        return epoll_ctl(loop.epoll, EPOLL_CTL_DEL, descriptor, NULL);
    }
    struct epoll_event event = {.events = events, .data.u64 = OURS | (uint64_t)descriptor};
    return epoll_ctl(loop.epoll, is_known ? EPOLL_CTL_MOD : EPOLL_CTL_ADD, descriptor, &event);
}

int mesh_loop_catch_up(void) {
    int told = tell();
    if (loop.epoll == 0 || loop.listener == NULL) {
        return told;
    }
    struct epoll_event events[CAPACITY];
    int count = wait_for(loop.epoll, events, CAPACITY, 0);
    if (count > 0) {
        hold(events, count);
        told += tell();
    }
    return told;
}
