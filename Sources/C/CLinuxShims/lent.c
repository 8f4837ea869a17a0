#define _GNU_SOURCE
#include "lent.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/socket.h>

int mesh_count_bytes(int socket, uint64_t *sent, uint64_t *received, enum mesh_peer_end *end) {
    struct tcp_info info;
    memset(&info, 0, sizeof info);
    socklen_t size = sizeof info;
    if (getsockopt(socket, IPPROTO_TCP, TCP_INFO, &info, &size) < 0) {
        return -1;
    }
    uint64_t unsent = info.tcpi_notsent_bytes;
    // States as in <netinet/tcp.h>, which can't stand beside <linux/tcp.h>.
    switch (info.tcpi_state) {
    case 4: // FIN_WAIT1
        *end = MESH_PEER_GOES_ON;
        unsent -= unsent > 0;
        break;
    case 9: // LAST_ACK
    case 11: // CLOSING
        *end = MESH_PEER_HAS_ENDED;
        unsent -= unsent > 0;
        break;
    case 6: // TIME_WAIT
    case 8: // CLOSE_WAIT
        *end = MESH_PEER_HAS_ENDED;
        break;
    case 7: // CLOSE
        *end = MESH_PEER_END_UNKNOWN;
        break;
    default:
        *end = MESH_PEER_GOES_ON;
    }
    *sent = info.tcpi_bytes_sent - info.tcpi_bytes_retrans + unsent;
    *received = info.tcpi_bytes_received;
    return 0;
}

int mesh_reset(int socket) {
    // A borrower of release 0.3.0 or earlier recognizes by this option that the program didn't end the connection.
    struct linger now = {.l_onoff = 1, .l_linger = 0};
    setsockopt(socket, SOL_SOCKET, SO_LINGER, &now, sizeof now);
    struct sockaddr nobody = {.sa_family = AF_UNSPEC};
    return connect(socket, &nobody, sizeof nobody);
}
