// Connections and datagrams that find nobody in a network namespace, held by the kernel until it is told to go on with
// them. <linux/netfilter> is outside glibc's module map.
#pragma once
#include <stdint.h>

/// A non-blocking netlink socket of the caller's network namespace, for the calls below; -1 with errno.
int mesh_dials_socket(void);

/// From now on the kernel holds, in that namespace, each first segment and each datagram for which there is no socket, and
/// tells of it by the descriptor. Once that is closed everywhere it refuses them by itself again. 0, or -1 with errno: it
/// wants CAP_NET_ADMIN there, nf_tables with its `socket` expression, and a queue.
///
/// That is for the mesh side, where `own` is 0. In the workload's namespace `own` is its address, and the kernel holds first
/// segments from that address to itself that find no socket of the program, echo requests, and a few multicast datagrams.
int mesh_hold_dials(int descriptor, uint32_t own);

struct mesh_held_dial {
    uint32_t number;
    /// How many bytes there are, from the IP header on.
    uint32_t size;
    uint8_t packet[128];
};

/// The next one that came: 1; 0 where there is none, -1 with errno. Whoever has the descriptor may ask.
int mesh_next_held_dial(int descriptor, struct mesh_held_dial *found);

/// Has the kernel look again: whoever listens by now gets it, and where nobody does it is refused. By a process with
/// CAP_NET_ADMIN, as the next one. Without `passes` it is dropped.
int mesh_release_dial(int descriptor, uint32_t number, int passes);

/// Drops all that is held, as a network might: whoever connects tries again within a second.
int mesh_forget_dials(int descriptor);
