// Connections of a workload that the sidecar of its callee has, too: struct tcp_info is older in glibc than in the
// kernel, and AF_UNSPEC is no address of Swift's.
#pragma once
#include <stdint.h>

enum mesh_peer_end { MESH_PEER_GOES_ON, MESH_PEER_HAS_ENDED, MESH_PEER_END_UNKNOWN };

/// How many bytes a TCP socket was given to send, and has received. The kernel counts an end as one more received
/// byte, which `end` tells of. Returns 0, or -1 with errno.
int mesh_count_bytes(int socket, uint64_t *sent, uint64_t *received, enum mesh_peer_end *end);

/// Ends a connection by a reset at once, whoever else has the socket. Returns 0, or -1 with errno.
int mesh_reset(int socket);
