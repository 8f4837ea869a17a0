#define _GNU_SOURCE
#include "pace.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/socket.h>

int mesh_read_path(int socket, struct mesh_path *path) {
    struct tcp_info info;
    memset(&info, 0, sizeof info);
    socklen_t size = sizeof info;
    if (getsockopt(socket, IPPROTO_TCP, TCP_INFO, &info, &size) < 0) {
        return -1;
    }
    path->window = (uint64_t)info.tcpi_snd_cwnd * info.tcpi_snd_mss;
    path->round_trip = info.tcpi_rtt;
    path->shortest_round_trip = info.tcpi_min_rtt;
    path->retransmissions = info.tcpi_total_retrans;
    return 0;
}
