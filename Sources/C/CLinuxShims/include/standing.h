// Limits, priority and processors: what a process has of whoever started it. prlimit(2) and sched_setaffinity(2)
// are outside glibc's module map.
#pragma once
#include <stdint.h>
#include <sys/types.h>

/// Hard limits, with UINT64_MAX for none, and the nice value.
struct mesh_standing {
    uint64_t open_files;
    uint64_t address_space;
    uint64_t data;
    uint64_t file_size;
    uint64_t processor_seconds;
    uint64_t processes;
    int nice;
};

/// Reads another process's, of the same user; 0, or -1 with errno.
int mesh_read_standing(pid_t process, struct mesh_standing *standing);

/// Gives the caller what `wanted` says, or as much of it as it may have, with the usual scheduler, all
/// processors, no disk priority, the usual umask and no preference of the kernel's for ending it.
void mesh_take_standing(const struct mesh_standing *wanted);
