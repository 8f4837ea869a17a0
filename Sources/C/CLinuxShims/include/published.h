// Ports of the host that lead to a workload. The addresses of datagrams are in ancillary data, whose macros and
// structures are outside glibc's module map.
#pragma once
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>

/// A non-blocking, close-on-exec socket of the caller's network namespace that is bound to `port`, and listens
/// where `is_stream`; the options that connections want are set, and inherited by those that it takes.
///
/// @param address  in network order; 4 or 16 bytes, by `size`. 0 bytes: every address of both families, or of
///                 IPv4 alone where the kernel has no IPv6.
/// @return the socket, or -1 with errno.
int mesh_publish(const uint8_t *address, size_t size, uint16_t port, int is_stream);

/// Who sent a datagram, and to which of the host's addresses.
struct mesh_datagram_ends {
    /// A struct sockaddr_in or sockaddr_in6.
    uint8_t peer[28];
    uint32_t peer_size;
    /// The ancillary data that sends an answer from the address that was asked.
    uint8_t control[40];
    uint32_t control_size;
};

/// Receives one datagram; -1 with errno.
ssize_t mesh_receive_datagram(int socket, void *bytes, size_t size, struct mesh_datagram_ends *ends);

/// Answers it; -1 with errno.
ssize_t mesh_answer_datagram(int socket, const void *bytes, size_t size, const struct mesh_datagram_ends *ends);
