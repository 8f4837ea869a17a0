#define _GNU_SOURCE
#include "descriptors.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <linux/magic.h>
#include <net/if.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/vfs.h>
#include <unistd.h>

static ssize_t send_message(int socket, const struct msghdr *message) {
    ssize_t sent;
    do {
        sent = sendmsg(socket, message, MSG_NOSIGNAL);
    } while (sent < 0 && errno == EINTR);
    return sent;
}

/// The kernel compares the descriptors in flight of all the user's processes with the sender's soft limit of open files, and
/// sidecars pass thousands during a burst of connections. The limit is restored because programs inherit it.
static ssize_t send_at_hard_limit(int socket, const struct msghdr *message) {
    struct rlimit limit;
    if (getrlimit(RLIMIT_NOFILE, &limit) < 0 || limit.rlim_cur == limit.rlim_max) {
        errno = ETOOMANYREFS;
        return -1;
    }
    setrlimit(RLIMIT_NOFILE, &(struct rlimit){.rlim_cur = limit.rlim_max, .rlim_max = limit.rlim_max});
    ssize_t sent = send_message(socket, message);
    int code = errno;
    setrlimit(RLIMIT_NOFILE, &limit);
    errno = code;
    return sent;
}

ssize_t mesh_send(int socket, const void *bytes, size_t size, const int *descriptors, size_t count) {
    if (count > MESH_DESCRIPTORS_MAXIMUM) {
        errno = EINVAL;
        return -1;
    }
    _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int) * MESH_DESCRIPTORS_MAXIMUM)] = {0};
    struct iovec part = {.iov_base = (void *)bytes, .iov_len = size};
    struct msghdr message = {.msg_iov = &part, .msg_iovlen = 1};
    if (count > 0) {
        message.msg_control = control;
        message.msg_controllen = CMSG_SPACE(sizeof(int) * count);
        struct cmsghdr *header = CMSG_FIRSTHDR(&message);
        header->cmsg_level = SOL_SOCKET;
        header->cmsg_type = SCM_RIGHTS;
        header->cmsg_len = CMSG_LEN(sizeof(int) * count);
        memcpy(CMSG_DATA(header), descriptors, sizeof(int) * count);
    }
    ssize_t sent = send_message(socket, &message);
    return sent < 0 && errno == ETOOMANYREFS ? send_at_hard_limit(socket, &message) : sent;
}

/// Copies the descriptors of one control message out, and closes those that find no room.
static void take_descriptors(struct cmsghdr *header, int *descriptors, size_t capacity, size_t *count) {
    size_t arrived = (header->cmsg_len - CMSG_LEN(0)) / sizeof(int);
    for (size_t index = 0; index < arrived; index++) {
        int descriptor;
        memcpy(&descriptor, CMSG_DATA(header) + index * sizeof(int), sizeof descriptor);
        if (*count < capacity) {
            descriptors[(*count)++] = descriptor;
        } else {
            close(descriptor);
        }
    }
}

ssize_t mesh_receive(int socket, void *bytes, size_t size, int *descriptors, size_t capacity,
                     size_t *count, pid_t *sender) {
    _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int) * MESH_DESCRIPTORS_MAXIMUM) +
                                          CMSG_SPACE(sizeof(struct ucred))];
    struct iovec part = {.iov_base = bytes, .iov_len = size};
    struct msghdr message = {
        .msg_iov = &part, .msg_iovlen = 1, .msg_control = control, .msg_controllen = sizeof control};
    *count = 0;
    *sender = 0;
    ssize_t received;
    do {
        received = recvmsg(socket, &message, MSG_CMSG_CLOEXEC);
    } while (received < 0 && errno == EINTR);
    if (received < 0) {
        return -1;
    }
    for (struct cmsghdr *header = CMSG_FIRSTHDR(&message); header != NULL;
         header = CMSG_NXTHDR(&message, header)) {
        if (header->cmsg_level != SOL_SOCKET) {
            continue;
        }
        if (header->cmsg_type == SCM_RIGHTS) {
            take_descriptors(header, descriptors, capacity, count);
        } else if (header->cmsg_type == SCM_CREDENTIALS) {
            struct ucred credentials;
            memcpy(&credentials, CMSG_DATA(header), sizeof credentials);
            *sender = credentials.pid;
        }
    }
    if (message.msg_flags & (MSG_TRUNC | MSG_CTRUNC)) {
        for (size_t index = 0; index < *count; index++) {
            close(descriptors[index]);
        }
        *count = 0;
        errno = EMSGSIZE;
        return -1;
    }
    return received;
}

int mesh_close_range(unsigned first, unsigned last) {
    return (int)syscall(SYS_close_range, first, last, 0);
}

int mesh_is_of_kernel(int descriptor) {
    struct statfs system;
    return fstatfs(descriptor, &system) != 0 || system.f_type == PROC_SUPER_MAGIC ||
           system.f_type == SYSFS_MAGIC || system.f_type == NSFS_MAGIC;
}

int mesh_open_tap(const char *name) {
    int tap = open("/dev/net/tun", O_RDWR | O_CLOEXEC | O_NONBLOCK);
    if (tap < 0) {
        return -1;
    }
    struct ifreq request = {.ifr_flags = IFF_TAP | IFF_NO_PI};
    strncpy(request.ifr_name, name, IFNAMSIZ - 1);
    if (ioctl(tap, TUNSETIFF, &request) < 0) {
        int failure = errno;
        close(tap);
        errno = failure;
        return -1;
    }
    return tap;
}

int mesh_set_tap_offloads(int tap, int is_on) {
    return ioctl(tap, TUNSETOFFLOAD, is_on ? (unsigned long)(TUN_F_CSUM | TUN_F_TSO4) : 0ul);
}

int mesh_keep_tap(int tap) { return ioctl(tap, TUNSETPERSIST, 1); }

int mesh_signal_descriptor(const sigset_t *signals) {
    return signalfd(-1, signals, SFD_CLOEXEC | SFD_NONBLOCK);
}

int mesh_memory_file(const char *name) { return memfd_create(name, MFD_CLOEXEC); }
