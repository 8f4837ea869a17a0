#define _GNU_SOURCE
#include "images.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdio.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

#ifndef AT_RECURSIVE
#define AT_RECURSIVE 0x8000
#endif

int mesh_open_inside(int root, const char *path, int flags) {
    struct open_how how = {.flags = (uint64_t)(flags | O_CLOEXEC), .resolve = RESOLVE_IN_ROOT};
    long result;
    // EAGAIN: somebody renames directories meanwhile.
    do {
        result = syscall(SYS_openat2, root, path, &how, sizeof how);
    } while (result < 0 && (errno == EINTR || errno == EAGAIN));
    return (int)result;
}

int mesh_change_root(void) {
    // The old root comes to lie over the new one, and is taken away from there.
    if (syscall(SYS_pivot_root, ".", ".") < 0 || umount2(".", MNT_DETACH) < 0) return -1;
    return chdir("/");
}

static int set_attribute(int tree, uint64_t attribute, int is_recursive) {
    struct mount_attr wanted = {.attr_set = attribute};
    unsigned flags = AT_EMPTY_PATH | (is_recursive ? AT_RECURSIVE : 0);
    return (int)syscall(SYS_mount_setattr, tree, "", flags, &wanted, sizeof wanted);
}

int mesh_make_read_only(int tree, int is_recursive) {
    return set_attribute(tree, MOUNT_ATTR_RDONLY, is_recursive);
}

int mesh_forbid_devices(int tree) { return set_attribute(tree, MOUNT_ATTR_NODEV, 0); }

int mesh_bound_capabilities(uint64_t kept) {
    for (unsigned long capability = 0; capability < 64; capability++) {
        if ((kept >> capability & 1) != 0 || prctl(PR_CAPBSET_READ, capability, 0, 0, 0) != 1) continue;
        if (prctl(PR_CAPBSET_DROP, capability, 0, 0, 0) < 0) return -1;
    }
    return 0;
}

int mesh_exchange(const char *one, const char *other) {
    return renameat2(AT_FDCWD, one, AT_FDCWD, other, RENAME_EXCHANGE);
}

int mesh_open_tree_without_links(const char *path, int is_recursive) {
    struct open_how how = {.flags = O_PATH | O_CLOEXEC, .resolve = RESOLVE_NO_SYMLINKS};
    int place = (int)syscall(SYS_openat2, AT_FDCWD, path, &how, sizeof how);
    if (place < 0) return -1;
    unsigned flags = OPEN_TREE_CLONE | OPEN_TREE_CLOEXEC | AT_EMPTY_PATH | (is_recursive ? AT_RECURSIVE : 0);
    int tree = (int)syscall(SYS_open_tree, place, "", flags);
    int code = errno;
    close(place);
    errno = code;
    return tree;
}
