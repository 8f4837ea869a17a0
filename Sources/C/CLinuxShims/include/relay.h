// Moving bytes between sockets without reading them. splice(2) is outside glibc's module map.
#pragma once
#include <stddef.h>

/// A pipe whose ends don't block, with room for `capacity` bytes where the kernel gives it. -1 with errno.
int mesh_relay_pipe(int ends[2], int capacity);

/// Moves up to `count` bytes from one descriptor to another, of which one is a pipe; never blocks. 0 at the end, -1 with
/// errno.
long mesh_splice(int from, int to, size_t count);

/// An eventfd, non-blocking and close-on-exec, to wake a thread that waits by epoll.
int mesh_wake_descriptor(void);
