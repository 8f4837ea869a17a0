#define _GNU_SOURCE
#include "refused_dials.h"

#include <arpa/inet.h>
#include <errno.h>
#include <linux/filter.h>
#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "multicast.h"

enum { RANGE_STEP = 2, RESET_AND_ACKNOWLEDGED = 0x14, PORT_UNREACHABLE = 0x0303, KEPT_BYTES = 128 };

// The index register holds the length of the IPv4 header from its load on.
static struct sock_filter program[] = {
    BPF_STMT(BPF_LD | BPF_W | BPF_ABS, 12),
    BPF_STMT(BPF_ALU | BPF_AND | BPF_K, 0xFFFF0000),
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, 0, 0, 11),
    BPF_STMT(BPF_LDX | BPF_B | BPF_MSH, 0),
    BPF_STMT(BPF_LD | BPF_B | BPF_ABS, 9),
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, 6, 3, 0),
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, 1, 0, 7),
    BPF_STMT(BPF_LD | BPF_H | BPF_IND, 0),
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, PORT_UNREACHABLE, 4, 5),
    BPF_STMT(BPF_LD | BPF_B | BPF_IND, 13),
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, RESET_AND_ACKNOWLEDGED, 0, 3),
    // A reset of a connection that was there has a number.
    BPF_STMT(BPF_LD | BPF_W | BPF_IND, 4),
    BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, 0, 0, 1),
    BPF_STMT(BPF_RET | BPF_K, KEPT_BYTES),
    BPF_STMT(BPF_RET | BPF_K, 0),
};

int mesh_refused_dials(uint32_t range) {
    struct sock_filter own[sizeof program / sizeof program[0]];
    memcpy(own, program, sizeof own);
    own[RANGE_STEP].k = range;
    // Of no protocol yet, so that nothing comes before the filter is there.
    int descriptor = mesh_packet_socket();
    if (descriptor < 0) return -1;
    struct sock_fprog filter = {.len = sizeof program / sizeof program[0], .filter = own};
    struct sockaddr_ll address;
    memset(&address, 0, sizeof address);
    address.sll_family = AF_PACKET;
    address.sll_protocol = htons(ETH_P_IP);
    if (setsockopt(descriptor, SOL_SOCKET, SO_ATTACH_FILTER, &filter, sizeof filter) == 0 &&
        bind(descriptor, (struct sockaddr *)&address, sizeof address) == 0)
        return descriptor;
    int code = errno;
    close(descriptor);
    errno = code;
    return -1;
}
