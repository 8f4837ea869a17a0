#define _GNU_SOURCE
#include "mounts.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/mount.h>
#include <linux/openat2.h>
#include <linux/stat.h>
#include <stdio.h>
#include <sys/file.h>
#include <sys/syscall.h>
#include <unistd.h>

#ifndef AT_RECURSIVE
#define AT_RECURSIVE 0x8000
#endif

static int configure(int context, const char *key, const char *value) {
    return (int)syscall(SYS_fsconfig, context, FSCONFIG_SET_STRING, key, value, 0);
}

int mesh_new_memory(const char *mode) {
    int context = (int)syscall(SYS_fsopen, "tmpfs", FSOPEN_CLOEXEC);
    if (context < 0) return -1;
    int tree = -1;
    if (configure(context, "source", "mesh") == 0 && configure(context, "mode", mode) == 0 &&
        configure(context, "size", "16m") == 0 && syscall(SYS_fsconfig, context, FSCONFIG_CMD_CREATE, 0, 0, 0) == 0) {
        tree = (int)syscall(SYS_fsmount, context, FSMOUNT_CLOEXEC, MOUNT_ATTR_NOSUID | MOUNT_ATTR_NODEV);
    }
    int code = errno;
    close(context);
    errno = code;
    return tree;
}

int mesh_open_entry_tree(int directory, const char *name) {
    unsigned flags = OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_RECURSIVE | AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT;
    return (int)syscall(SYS_open_tree, directory, name, flags);
}

int mesh_attach_tree(int tree, int place) {
    return (int)syscall(SYS_move_mount, tree, "", place, "", MOVE_MOUNT_F_EMPTY_PATH | MOVE_MOUNT_T_EMPTY_PATH);
}

int mesh_open_beneath(int root, const char *path) {
    struct open_how how = {.flags = O_PATH | O_NOFOLLOW | O_CLOEXEC, .resolve = RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS};
    return (int)syscall(SYS_openat2, root, path, &how, sizeof how);
}

int mesh_make_private(int tree) {
    struct mount_attr wanted = {.propagation = MS_PRIVATE};
    return (int)syscall(SYS_mount_setattr, tree, "", AT_EMPTY_PATH | AT_RECURSIVE, &wanted, sizeof wanted);
}

uint64_t mesh_mount_of_entry(int directory, const char *name) {
    // The kernel fills these fields whatever the mask is, and FUSE shows only these to other users.
    struct statx status = {0};
    if (syscall(SYS_statx, directory, name, AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT | AT_STATX_DONT_SYNC, 0, &status) < 0) return 0;
    return status.stx_mnt_id << 32 | (uint64_t)status.stx_dev_major << 20 | status.stx_dev_minor;
}

int mesh_exchange_entries(int directory, const char *name, int other_directory, const char *other_name) {
    return renameat2(directory, name, other_directory, other_name, RENAME_EXCHANGE);
}

int mesh_is_entry_locked(int directory, const char *name) {
    int file = openat(directory, name, O_RDONLY | O_NONBLOCK | O_NOFOLLOW | O_NOCTTY | O_CLOEXEC);
    if (file < 0) return 0;
    struct flock range = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
    int is_locked = (fcntl(file, F_GETLK, &range) == 0 && range.l_type != F_UNLCK) ||
                    (flock(file, LOCK_EX | LOCK_NB) < 0 && errno == EWOULDBLOCK);
    close(file);
    return is_locked;
}

int mesh_notify_of_entries(int directory, int events, int signal) {
    if (fcntl(directory, F_SETSIG, signal) < 0) return -1;
    return fcntl(directory, F_NOTIFY, events);
}
