#define _GNU_SOURCE
#include "standing.h"

#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <stddef.h>
#include <string.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

static const struct {
    int resource;
    size_t place;
} limits[] = {
    {RLIMIT_NOFILE, offsetof(struct mesh_standing, open_files)},
    {RLIMIT_AS, offsetof(struct mesh_standing, address_space)},
    {RLIMIT_DATA, offsetof(struct mesh_standing, data)},
    {RLIMIT_FSIZE, offsetof(struct mesh_standing, file_size)},
    {RLIMIT_CPU, offsetof(struct mesh_standing, processor_seconds)},
    {RLIMIT_NPROC, offsetof(struct mesh_standing, processes)},
};
static const size_t limit_count = sizeof limits / sizeof *limits;

int mesh_read_standing(pid_t process, struct mesh_standing *standing) {
    for (size_t index = 0; index < limit_count; index++) {
        struct rlimit limit;
        if (prlimit(process, limits[index].resource, NULL, &limit) != 0) return -1;
        uint64_t value = limit.rlim_max == RLIM_INFINITY ? UINT64_MAX : limit.rlim_max;
        memcpy((char *)standing + limits[index].place, &value, sizeof value);
    }
    errno = 0;
    standing->nice = getpriority(PRIO_PROCESS, (id_t)process);
    return errno == 0 ? 0 : -1;
}

static void take_limit(int resource, uint64_t wanted) {
    struct rlimit limit;
    if (getrlimit(resource, &limit) != 0) return;
    rlim_t value = wanted == UINT64_MAX ? RLIM_INFINITY : (rlim_t)wanted;
    // RLIM_INFINITY is the highest number.
    struct rlimit raised = {.rlim_cur = value, .rlim_max = value > limit.rlim_max ? value : limit.rlim_max};
    if (setrlimit(resource, &raised) == 0) return;
    limit.rlim_cur = value < limit.rlim_max ? value : limit.rlim_max;
    setrlimit(resource, &limit);
}

void mesh_take_standing(const struct mesh_standing *wanted) {
    for (size_t index = 0; index < limit_count; index++) {
        uint64_t value;
        memcpy(&value, (const char *)wanted + limits[index].place, sizeof value);
        take_limit(limits[index].resource, value);
    }
    struct sched_param usual = {.sched_priority = 0};
    sched_setscheduler(0, SCHED_OTHER, &usual);
    setpriority(PRIO_PROCESS, 0, wanted->nice);
    cpu_set_t all;
    memset(&all, 0xFF, sizeof all);
    sched_setaffinity(0, sizeof all, &all);
    // IOPRIO_WHO_PROCESS, the caller; class and level none.
    syscall(SYS_ioprio_set, 1, 0, 0);
    umask(022);
    int file = open("/proc/self/oom_score_adj", O_WRONLY | O_CLOEXEC);
    if (file < 0) return;
    if (write(file, "0", 1) != 1) errno = 0;
    close(file);
}
