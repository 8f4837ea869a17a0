// Packet sockets: <linux/filter.h> and <linux/if_packet.h> are outside glibc's module map.
#pragma once
#include <stdint.h>

/// A non-blocking packet socket of the caller's network namespace that gets nothing but refusals by
/// the /16 that begins at `range`: TCP resets that answer a first segment, and ICMP *port unreachable*, each from its IPv4
/// header on. -1 with errno.
int mesh_refused_dials(uint32_t range);
