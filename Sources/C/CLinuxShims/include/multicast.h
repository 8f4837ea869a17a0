// Multicast over IPv4: <linux/filter.h> and <linux/if_packet.h> are outside glibc's module map. Addresses are in the host's
// order, and errors are -1 with errno.
#pragma once
#include <stdint.h>

/// A non-blocking packet socket of the caller's network namespace, which gets nothing yet.
int mesh_packet_socket(void);

/// From now on that socket gets the multicast datagrams that `source` sends by any device, from their IP header on.
int mesh_watch_multicast(int descriptor, uint32_t source);

/// A UDP socket gets the group's datagrams from this device, and no others.
int mesh_join_group(int descriptor, uint32_t group, int device);

/// Its multicast leaves by this device, or for 0 as the routes say.
int mesh_send_multicast_by(int descriptor, int device, int hops);
