#define _GNU_SOURCE
#include "listening.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/inet_diag.h>
#include <linux/netlink.h>
#include <linux/rtnetlink.h>
#include <linux/sock_diag.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/socket.h>

// A UDP socket that waits for anybody's datagrams is "closed" to the kernel.
enum {
    STATE_ESTABLISHED = 1,
    STATE_FIN_WAIT1 = 4,
    STATE_FIN_WAIT2 = 5,
    STATE_CLOSED = 7,
    STATE_CLOSE_WAIT = 8,
    STATE_LAST_ACK = 9,
    STATE_LISTEN = 10,
    STATE_CLOSING = 11
};

int mesh_diagnosis_socket(void) {
    return socket(AF_NETLINK, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, NETLINK_SOCK_DIAG);
}

static int is_loopback(const struct inet_diag_msg *message) {
    // The loopback is the first device of every network namespace.
    if (message->id.idiag_if == 1) return 1;
    if (message->idiag_family == AF_INET) return ntohl(message->id.idiag_src[0]) >> 24 == 127;
    struct in6_addr address;
    memcpy(&address, message->id.idiag_src, sizeof address);
    // Java binds 127.0.0.1 as ::ffff:127.0.0.1.
    return IN6_IS_ADDR_LOOPBACK(&address) || (IN6_IS_ADDR_V4MAPPED(&address) && address.s6_addr[12] == 127);
}

static int is_ipv6_only(const struct nlmsghdr *header, const struct inet_diag_msg *message) {
    int size = (int)NLMSG_PAYLOAD(header, sizeof *message);
    for (const struct rtattr *part = (const struct rtattr *)(message + 1); RTA_OK(part, size);
         part = RTA_NEXT(part, size)) {
        if (part->rta_type == INET_DIAG_SKV6ONLY) return *(const uint8_t *)RTA_DATA(part) != 0;
    }
    return 0;
}

static struct mesh_listener describe(const struct nlmsghdr *header, const struct inet_diag_msg *message, int protocol) {
    struct mesh_listener listener = {
        .port = ntohs(message->id.idiag_sport),
        .protocol = (uint8_t)protocol,
        .is_loopback = is_loopback(message),
        .address_size = message->idiag_family == AF_INET ? 4 : 16,
        .is_ipv6_only = message->idiag_family == AF_INET6 && is_ipv6_only(header, message),
        .is_connected = message->idiag_state == STATE_ESTABLISHED,
        // Of a listener these are the connections that wait, and how many may: the kernel takes one more.
        .is_full = protocol == IPPROTO_TCP && message->idiag_rqueue > message->idiag_wqueue,
    };
    memcpy(listener.address, message->id.idiag_src, listener.address_size);
    return listener;
}

/// Asks for all sockets in `states`, and hands each to `take`, which returns how many it has by then. -1 with errno.
static int dump(int diagnosis, int family, int protocol, uint32_t states, int count,
                int (*take)(const struct nlmsghdr *, int protocol, void *found, int count), void *found) {
    struct {
        struct nlmsghdr header;
        struct inet_diag_req_v2 request;
    } question = {
        .header = {.nlmsg_len = sizeof question,
                   .nlmsg_type = SOCK_DIAG_BY_FAMILY,
                   .nlmsg_flags = NLM_F_REQUEST | NLM_F_DUMP},
        .request = {
            .sdiag_family = (uint8_t)family, .sdiag_protocol = (uint8_t)protocol, .idiag_states = states},
    };
    if (send(diagnosis, &question, sizeof question, 0) < 0) return -1;
    _Alignas(struct nlmsghdr) char answer[16384];
    for (;;) {
        ssize_t size = recv(diagnosis, answer, sizeof answer, 0);
        if (size < 0 && errno == EINTR) continue;
        if (size <= 0) return -1;
        for (struct nlmsghdr *header = (struct nlmsghdr *)answer; NLMSG_OK(header, size);
             header = NLMSG_NEXT(header, size)) {
            if (header->nlmsg_type == NLMSG_DONE) return count;
            if (header->nlmsg_type == NLMSG_ERROR) {
                errno = EPROTO;
                return -1;
            }
            count = take(header, protocol, found, count);
        }
    }
}

struct listeners {
    struct mesh_listener *found;
    int capacity;
};

static int take_listener(const struct nlmsghdr *header, int protocol, void *context, int count) {
    const struct listeners *listeners = context;
    const struct inet_diag_msg *message = NLMSG_DATA(header);
    if (count >= listeners->capacity || message->id.idiag_sport == 0) return count;
    listeners->found[count] = describe(header, message, protocol);
    return count + 1;
}

int mesh_listeners(int diagnosis, int has_datagrams, struct mesh_listener *found, int capacity) {
    struct listeners listeners = {.found = found, .capacity = capacity};
    const uint32_t listening = 1 << STATE_LISTEN, bound = 1 << STATE_CLOSED | 1 << STATE_ESTABLISHED;
    int count = dump(diagnosis, AF_INET, IPPROTO_TCP, listening, 0, take_listener, &listeners);
    if (count < 0) return -1;
    // A kernel without IPv6, or that doesn't tell of UDP, has nobody there.
    int all = dump(diagnosis, AF_INET6, IPPROTO_TCP, listening, count, take_listener, &listeners);
    if (all >= 0) count = all;
    for (int family = 0; has_datagrams && family < 2; family++) {
        all = dump(diagnosis, family ? AF_INET6 : AF_INET, IPPROTO_UDP, bound, count, take_listener, &listeners);
        if (all >= 0) count = all;
    }
    return count;
}

int mesh_takes_datagram(int diagnosis, const struct mesh_connection *datagram) {
    struct {
        struct nlmsghdr header;
        struct inet_diag_req_v2 request;
    } question = {
        .header = {.nlmsg_len = sizeof question, .nlmsg_type = SOCK_DIAG_BY_FAMILY, .nlmsg_flags = NLM_F_REQUEST},
        .request = {.sdiag_family = AF_INET,
                    .sdiag_protocol = IPPROTO_UDP,
                    .id = {.idiag_sport = htons(datagram->source_port),
                           .idiag_dport = htons(datagram->destination_port),
                           .idiag_src = {htonl(datagram->source)},
                           .idiag_dst = {htonl(datagram->destination)},
                           .idiag_cookie = {INET_DIAG_NOCOOKIE, INET_DIAG_NOCOOKIE}}},
    };
    _Alignas(struct nlmsghdr) char answer[1024];
    return send(diagnosis, &question, sizeof question, 0) >= 0 &&
           recv(diagnosis, answer, sizeof answer, 0) >= (ssize_t)sizeof(struct nlmsghdr) &&
           ((struct nlmsghdr *)answer)->nlmsg_type == SOCK_DIAG_BY_FAMILY;
}

struct connections {
    struct mesh_connection *found;
    int capacity;
};

/// IPv4's, also where a socket of IPv6 has it.
static int take_connection(const struct nlmsghdr *header, int protocol, void *context, int count) {
    (void)protocol;
    const struct connections *connections = context;
    const struct inet_diag_msg *message = NLMSG_DATA(header);
    const int word = message->idiag_family == AF_INET ? 0 : 3;
    struct in6_addr remote;
    memcpy(&remote, message->id.idiag_dst, sizeof remote);
    if (count >= connections->capacity || (word == 3 && !IN6_IS_ADDR_V4MAPPED(&remote))) return count;
    connections->found[count] = (struct mesh_connection){.source = ntohl(message->id.idiag_src[word]),
                                                         .destination = ntohl(message->id.idiag_dst[word]),
                                                         .source_port = ntohs(message->id.idiag_sport),
                                                         .destination_port = ntohs(message->id.idiag_dport)};
    return count + 1;
}

int mesh_connections(int diagnosis, struct mesh_connection *found, int capacity) {
    struct connections connections = {.found = found, .capacity = capacity};
    const uint32_t open =
        1 << STATE_ESTABLISHED | 1 << STATE_FIN_WAIT1 | 1 << STATE_FIN_WAIT2 | 1 << STATE_CLOSE_WAIT;
    int count = dump(diagnosis, AF_INET, IPPROTO_TCP, open, 0, take_connection, &connections);
    if (count < 0) return -1;
    int all = dump(diagnosis, AF_INET6, IPPROTO_TCP, open, count, take_connection, &connections);
    return all >= 0 ? all : count;
}

static int add_queued_bytes(const struct nlmsghdr *header, int protocol, void *total, int count) {
    (void)protocol;
    const struct inet_diag_msg *message = NLMSG_DATA(header);
    // The FIN counts as one byte of the queue.
    if (message->idiag_wqueue > 1) *(uint64_t *)total += message->idiag_wqueue - 1;
    return count;
}

uint64_t mesh_closing_bytes(int diagnosis) {
    const uint32_t closing = 1 << STATE_FIN_WAIT1 | 1 << STATE_LAST_ACK | 1 << STATE_CLOSING;
    uint64_t total = 0;
    dump(diagnosis, AF_INET, IPPROTO_TCP, closing, 0, add_queued_bytes, &total);
    dump(diagnosis, AF_INET6, IPPROTO_TCP, closing, 0, add_queued_bytes, &total);
    return total;
}
