// What TCP knows of a connection's path: struct tcp_info is older in glibc than in the kernel.
#pragma once
#include <stdint.h>

struct mesh_path {
    /// The congestion window, in bytes.
    uint64_t window;
    /// The smoothed and the shortest round trip, in microseconds.
    uint32_t round_trip, shortest_round_trip;
    /// Segments that were sent again, since the connection began.
    uint32_t retransmissions;
};

/// Returns 0, or -1 with errno.
int mesh_read_path(int socket, struct mesh_path *path);
