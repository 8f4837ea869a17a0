#include <netinet/in.h>
#include <arpa/nameser.h>
#include <netdb.h>
#include <resolv.h>

#include "resolver.h"

int mesh_query_records(const char *name, uint16_t type, uint8_t *response, int size) {
    int count = res_query(name, ns_c_in, type, response, size);
    if (count >= 0) return count < size ? count : size;
    switch (h_errno) {
    case HOST_NOT_FOUND: return MESH_NO_SUCH_NAME;
    case NO_DATA: return MESH_NO_SUCH_RECORDS;
    default: return MESH_NO_ANSWER;
    }
}
