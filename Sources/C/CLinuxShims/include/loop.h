// Sockets of our own in the epoll of a SwiftNIO event loop. loop.c tells how.
#pragma once
#include <stdint.h>

#include "user_space_stack.h"

/// Called on the loop's thread, between its turns.
typedef void (*mesh_loop_listener)(void *context, const struct mesh_readiness *ready, int count);

/// `listener` hears of this thread's own sockets from now on; NULL: nobody does. -1 where the thread has no event loop.
int mesh_loop_listen(mesh_loop_listener listener, void *context);

/// Asks for `events` of `descriptor` on this thread; 0 takes it out. Returns 0, or -1 with errno.
int mesh_loop_want(int descriptor, uint32_t events, int is_known);

/// Tells the listener of all that the kernel has by now, up to a hundred. Returns of how many sockets.
int mesh_loop_catch_up(void);

/// This thread's next wait polls for up to `limit` nanoseconds before it sleeps.
void mesh_loop_poll_next(uint64_t limit);

/// The nanoseconds of the last poll; 0 if there was none since the last call.
uint64_t mesh_loop_take_polled(void);

/// Has this thread's event loop call `mesh_release_start_memory` just before its next wait: the way there maps megabytes of code.
void mesh_loop_release_memory(void);
