// A library that `connection-cost` preloads into a sidecar under callgrind.

#define _GNU_SOURCE
#include <signal.h>
#include <stdarg.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

// The sidecar's seccomp filter is skipped, because it would kill callgrind for callgrind's own system calls.
int prctl(int option, ...) {
    va_list list;
    va_start(list, option);
    unsigned long arguments[4];
    for (int index = 0; index < 4; index++) arguments[index] = va_arg(list, unsigned long);
    va_end(list);
    if (option == PR_SET_SECCOMP) return 0;
    return (int)syscall(SYS_prctl, option, arguments[0], arguments[1], arguments[2], arguments[3]);
}

static void write_counts(int number) {
    (void)number;
    CALLGRIND_DUMP_STATS;
}

// SIGUSR1 makes callgrind write its counts to the next numbered file, and start again from zero.
__attribute__((constructor)) static void install(void) { signal(SIGUSR1, write_counts); }
