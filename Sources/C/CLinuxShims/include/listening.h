// Where a network namespace's programs listen, as the kernel tells by sock_diag(7): <linux/inet_diag.h> is outside
// glibc's module map.
#pragma once
#include <stdint.h>

/// A non-blocking socket that asks about the caller's network namespace; -1 with errno.
int mesh_diagnosis_socket(void);

struct mesh_listener {
    uint16_t port;
    /// IPPROTO_TCP or IPPROTO_UDP.
    uint8_t protocol;
    /// Whether nobody outside the namespace can reach it.
    uint8_t is_loopback;
    /// 4 or 16: how many bytes of `address` count.
    uint8_t address_size;
    uint8_t address[16];
    /// Of an IPv6 socket: it takes no IPv4.
    uint8_t is_ipv6_only;
    /// As many connections wait for the program as may.
    uint8_t is_full;
    /// Of UDP: it takes the datagrams of one peer alone.
    uint8_t is_connected;
};

/// Where somebody listens for TCP and, with `has_datagrams`, takes UDP; each port once or several times.
/// Returns their number, at most `capacity`, or -1 with errno.
int mesh_listeners(int diagnosis, int has_datagrams, struct mesh_listener *found, int capacity);

/// A TCP connection over IPv4, addresses and ports in the host's order.
struct mesh_connection {
    uint32_t source;
    uint32_t destination;
    uint16_t source_port;
    uint16_t destination_port;
};

/// Whether a UDP socket would get a datagram with these ends; 0 also where the kernel doesn't tell.
int mesh_takes_datagram(int diagnosis, const struct mesh_connection *datagram);

/// The connections that are open, or whose one half is. Returns their number, at most `capacity`, or -1 with errno.
int mesh_connections(int diagnosis, struct mesh_connection *found, int capacity);

/// The bytes that closed TCP sockets have yet to deliver; 0 if the kernel doesn't tell.
uint64_t mesh_closing_bytes(int diagnosis);
