#define _GNU_SOURCE
#include "port_probe.h"

#include <linux/filter.h>
#include <linux/sock_diag.h>
#include <stdint.h>
#include <sys/socket.h>

int mesh_withhold_handshake(int socket) {
    // The filter of a TCP socket sees the TCP header first. Byte 13 has the flags, and 2 is SYN.
    struct sock_filter steps[] = {
        BPF_STMT(BPF_LD | BPF_B | BPF_ABS, 13),
        BPF_JUMP(BPF_JMP | BPF_JSET | BPF_K, 2, 0, 1),
        BPF_STMT(BPF_RET | BPF_K, 0),
        BPF_STMT(BPF_RET | BPF_K, UINT32_MAX),
    };
    struct sock_fprog program = {.len = sizeof steps / sizeof *steps, .filter = steps};
    return setsockopt(socket, SOL_SOCKET, SO_ATTACH_FILTER, &program, sizeof program);
}

int mesh_handshake_was_answered(int socket) {
    uint32_t counters[SK_MEMINFO_VARS] = {0};
    socklen_t size = sizeof counters;
    if (getsockopt(socket, SOL_SOCKET, SO_MEMINFO, counters, &size) < 0) return -1;
    return counters[SK_MEMINFO_DROPS] > 0;
}
