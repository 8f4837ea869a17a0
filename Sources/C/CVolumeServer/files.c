#define _GNU_SOURCE
#include "CVolumeServer.h"

#include <fcntl.h>
#include <linux/securebits.h>
#include <stdio.h>
#include <sys/fsuid.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

const int mesh_open_direct = O_DIRECT;
const int mesh_open_unnamed = O_TMPFILE;

static uint32_t encode_device(uint32_t major, uint32_t minor) { return (minor & 0xFF) | major << 8 | (minor & ~0xFFu) << 12; }

static struct timespec convert_time(struct statx_timestamp time) { return (struct timespec){time.tv_sec, time.tv_nsec}; }

int mesh_read_file_status(int directory, const char *name, struct mesh_file_status *status) {
    struct statx found;
    int flags = AT_EMPTY_PATH | AT_SYMLINK_NOFOLLOW | AT_NO_AUTOMOUNT;
    if (statx(directory, name, flags, STATX_BASIC_STATS | STATX_BTIME, &found) < 0) return -1;
    *status = (struct mesh_file_status){
        .inode = found.stx_ino,
        .size = found.stx_size,
        .blocks = found.stx_blocks,
        .device = encode_device(found.stx_dev_major, found.stx_dev_minor),
        .special_device = encode_device(found.stx_rdev_major, found.stx_rdev_minor),
        .mode = found.stx_mode,
        .links = found.stx_nlink,
        .user = found.stx_uid,
        .group = found.stx_gid,
        .block_size = found.stx_blksize,
        .accessed = convert_time(found.stx_atime),
        .modified = convert_time(found.stx_mtime),
        .changed = convert_time(found.stx_ctime),
        .born = convert_time(found.stx_btime),
        .has_birth_time = (found.stx_mask & STATX_BTIME) != 0,
    };
    return 0;
}

int mesh_rename_with_flags(int directory, const char *name, int new_directory, const char *new_name, unsigned flags) {
    return renameat2(directory, name, new_directory, new_name, flags);
}

int mesh_allocate(int file, int mode, off_t offset, off_t length) { return fallocate(file, mode, offset, length); }

ssize_t mesh_read_directory(int directory, void *entries, size_t size) {
    return syscall(SYS_getdents64, directory, entries, size);
}

int mesh_lock_whole_file(int file, int type) {
    struct flock range = {.l_type = (short)type, .l_whence = SEEK_SET};
    return fcntl(file, F_OFD_SETLK, &range);
}

void mesh_set_file_system_ids(uid_t user, gid_t group) {
    setfsuid(user);
    setfsgid(group);
}

int mesh_keep_capabilities_across_id_changes(void) { return prctl(PR_SET_SECUREBITS, SECBIT_NO_SETUID_FIXUP, 0, 0, 0); }
