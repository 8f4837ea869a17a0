// What the state's thread needs of Linux: calls that are outside glibc's module map.
#pragma once

/// A pipe, close-on-exec and non-blocking at both ends. 0, or -1 with errno.
int mesh_pipe(int ends[2]);

/// Duplicates up to `count` bytes of one pipe into another, without consuming them or blocking. As tee(2).
long mesh_pipe_duplicate(int from, int to, unsigned long count);

/// Sets a pipe's capacity, which the kernel rounds up to whole pages. -1 with errno on failure.
int mesh_pipe_resize(int pipe, int bytes);

/// The number of unread bytes in a pipe, by either of its ends. -1 with errno on failure.
int mesh_pipe_unread(int pipe);
