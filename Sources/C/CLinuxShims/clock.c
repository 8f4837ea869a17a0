#include <signal.h>
#include <sys/timex.h>
#include <time.h>

#include "clock.h"

int mesh_clock_is_kept(void) {
    struct timex state = {0};
    int result = adjtimex(&state);
    return result < 0 ? -1 : result != TIME_ERROR;
}

int mesh_die_at(unsigned long long nanoseconds) {
    static timer_t timer;
    static int is_made;
    struct sigevent event = {.sigev_notify = SIGEV_SIGNAL, .sigev_signo = SIGKILL};
    if (!is_made && timer_create(CLOCK_BOOTTIME, &event, &timer) < 0) return -1;
    is_made = 1;
    // A time of zero would stop the timer.
    struct itimerspec time = {.it_value = {nanoseconds / 1000000000, nanoseconds % 1000000000 | 1}};
    return timer_settime(timer, TIMER_ABSTIME, &time, NULL);
}
