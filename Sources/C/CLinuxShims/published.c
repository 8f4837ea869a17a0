#define _GNU_SOURCE
#include "published.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

static int enable(int socket, int level, int option, int value) {
    return setsockopt(socket, level, option, &value, sizeof value);
}

static int publish(int family, const void *address, socklen_t size, int is_stream, int is_any) {
    int type = (is_stream ? SOCK_STREAM : SOCK_DGRAM) | SOCK_CLOEXEC | SOCK_NONBLOCK;
    int published = socket(family, type, 0);
    if (published < 0) return -1;
    if (family == AF_INET6) {
        enable(published, IPPROTO_IPV6, IPV6_V6ONLY, !is_any);
        if (!is_stream) enable(published, IPPROTO_IPV6, IPV6_RECVPKTINFO, 1);
    } else if (!is_stream) {
        enable(published, IPPROTO_IP, IP_PKTINFO, 1);
    }
    if (is_stream) {
        enable(published, SOL_SOCKET, SO_REUSEADDR, 1);
        enable(published, IPPROTO_TCP, TCP_NODELAY, 1);
        // A client that is gone without a word is found out after some minutes.
        enable(published, SOL_SOCKET, SO_KEEPALIVE, 1);
        enable(published, IPPROTO_TCP, TCP_KEEPIDLE, 120);
        enable(published, IPPROTO_TCP, TCP_KEEPINTVL, 30);
        enable(published, IPPROTO_TCP, TCP_KEEPCNT, 4);
    }
    if (bind(published, address, size) == 0 && (!is_stream || listen(published, 4096) == 0)) return published;
    int code = errno;
    close(published);
    errno = code;
    return -1;
}

int mesh_publish(const uint8_t *address, size_t size, uint16_t port, int is_stream) {
    struct sockaddr_in6 v6 = {.sin6_family = AF_INET6, .sin6_port = htons(port)};
    struct sockaddr_in v4 = {.sin_family = AF_INET, .sin_port = htons(port)};
    if (size != 4) {
        if (size == 16) memcpy(&v6.sin6_addr, address, 16);
        int published = publish(AF_INET6, &v6, sizeof v6, is_stream, size == 0);
        int has_none = errno == EAFNOSUPPORT || errno == EADDRNOTAVAIL;
        if (published >= 0 || size == 16 || !has_none) return published;
    } else {
        memcpy(&v4.sin_addr, address, 4);
    }
    return publish(AF_INET, &v4, sizeof v4, is_stream, size == 0);
}

ssize_t mesh_receive_datagram(int socket, void *bytes, size_t size, struct mesh_datagram_ends *ends) {
    struct iovec part = {.iov_base = bytes, .iov_len = size};
    struct msghdr message = {
        .msg_name = ends->peer,
        .msg_namelen = sizeof ends->peer,
        .msg_iov = &part,
        .msg_iovlen = 1,
        .msg_control = ends->control,
        .msg_controllen = sizeof ends->control,
    };
    ssize_t count = recvmsg(socket, &message, 0);
    if (count < 0) return -1;
    ends->peer_size = message.msg_namelen;
    ends->control_size = (uint32_t)message.msg_controllen;
    // The interface is for the routes to choose.
    struct cmsghdr *header = CMSG_FIRSTHDR(&message);
    if (header && header->cmsg_level == IPPROTO_IP && header->cmsg_type == IP_PKTINFO) {
        struct in_pktinfo info;
        memcpy(&info, CMSG_DATA(header), sizeof info);
        info.ipi_ifindex = 0;
        info.ipi_spec_dst = info.ipi_addr;
        memcpy(CMSG_DATA(header), &info, sizeof info);
    } else if (header && header->cmsg_level == IPPROTO_IPV6 && header->cmsg_type == IPV6_PKTINFO) {
        struct in6_pktinfo info;
        memcpy(&info, CMSG_DATA(header), sizeof info);
        if (!IN6_IS_ADDR_LINKLOCAL(&info.ipi6_addr)) info.ipi6_ifindex = 0;
        memcpy(CMSG_DATA(header), &info, sizeof info);
    }
    return count;
}

ssize_t mesh_answer_datagram(int socket, const void *bytes, size_t size, const struct mesh_datagram_ends *ends) {
    struct iovec part = {.iov_base = (void *)bytes, .iov_len = size};
    struct msghdr message = {
        .msg_name = (void *)ends->peer,
        .msg_namelen = ends->peer_size,
        .msg_iov = &part,
        .msg_iovlen = 1,
        .msg_control = ends->control_size ? (void *)ends->control : NULL,
        .msg_controllen = ends->control_size,
    };
    return sendmsg(socket, &message, MSG_NOSIGNAL);
}
