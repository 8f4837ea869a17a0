#define _GNU_SOURCE
#include "state.h"

#include <fcntl.h>
#include <sys/ioctl.h>
#include <unistd.h>

int mesh_pipe(int ends[2]) { return pipe2(ends, O_CLOEXEC | O_NONBLOCK); }

long mesh_pipe_duplicate(int from, int to, unsigned long count) { return tee(from, to, count, SPLICE_F_NONBLOCK); }

int mesh_pipe_resize(int pipe, int bytes) { return fcntl(pipe, F_SETPIPE_SZ, bytes); }

int mesh_pipe_unread(int pipe) {
    int count = 0;
    return ioctl(pipe, FIONREAD, &count) == 0 ? count : -1;
}
