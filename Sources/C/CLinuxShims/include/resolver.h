// Records of names that getaddrinfo(3) doesn't ask for. res_query(3) is outside glibc's module map.
#pragma once
#include <stdint.h>

enum {
    MESH_NO_SUCH_NAME = -1,
    /// The name is there, and has no such records.
    MESH_NO_SUCH_RECORDS = -2,
    MESH_NO_ANSWER = -3,
};

/// What the host's name servers say of `name`: the bytes of their response, of which `size` find room.
/// Blocks for as long as they take. Returns the count, or one of the above.
int mesh_query_records(const char *name, uint16_t type, uint8_t *response, int size);
