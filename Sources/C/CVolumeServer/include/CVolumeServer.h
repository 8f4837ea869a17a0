// The system calls of the volume server that are outside glibc's module map, or variadic. Errors are -1 with errno, as in libc.
#pragma once
#include <stddef.h>
#include <stdint.h>
#include <sys/types.h>
#include <sys/xattr.h>
#include <time.h>

/// The result of statx(2).
struct mesh_file_status {
    uint64_t inode, size, blocks;
    /// Device numbers have the kernel's 32-bit encoding.
    uint32_t device, special_device;
    uint32_t mode, links, user, group, block_size;
    struct timespec accessed, modified, changed, born;
    int has_birth_time;
};

/// Reads the status of a directory entry, or of `directory` itself if `name` is empty. Doesn't follow a symbolic link.
int mesh_read_file_status(int directory, const char *name, struct mesh_file_status *status);

/// renameat2(2), fallocate(2) and getdents64(2).
int mesh_rename_with_flags(int directory, const char *name, int new_directory, const char *new_name, unsigned flags);
int mesh_allocate(int file, int mode, off_t offset, off_t length);
ssize_t mesh_read_directory(int directory, void *entries, size_t size);

/// Sets an open file description lock of the type F_RDLCK, F_WRLCK or F_UNLCK on the whole file, without waiting.
int mesh_lock_whole_file(int file, int type);

/// Sets the owner and the group of the files that the calling thread creates.
void mesh_set_file_system_ids(uid_t user, gid_t group);

/// Lets the process keep its capabilities when a thread calls mesh_set_file_system_ids.
int mesh_keep_capabilities_across_id_changes(void);

/// O_DIRECT and O_TMPFILE, whose values depend on the architecture.
extern const int mesh_open_direct;
extern const int mesh_open_unnamed;

/// AT_EMPTY_PATH.
enum { MESH_EMPTY_PATH = 0x1000 };
