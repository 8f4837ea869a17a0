#define _GNU_SOURCE
#include "volumes.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/ptrace.h>
#include <sys/xattr.h>
#include <unistd.h>

int mesh_hold_thread(pid_t thread) {
    if (ptrace(PTRACE_SEIZE, thread, NULL, NULL) < 0) return -1;
    return (int)ptrace(PTRACE_INTERRUPT, thread, NULL, NULL);
}

ssize_t mesh_list_attributes(int file, void *names, size_t size) { return flistxattr(file, names, size); }

ssize_t mesh_get_attribute(int file, const char *name, void *value, size_t size) {
    return fgetxattr(file, name, value, size);
}

int mesh_set_attribute(const char *path, const char *name, const void *value, size_t size) {
    return lsetxattr(path, name, value, size, 0);
}

int mesh_reserve(int file, off_t offset, off_t size) {
    return size == 0 || fallocate(file, FALLOC_FL_KEEP_SIZE, offset, size) == 0 || errno == EOPNOTSUPP ? 0 : -1;
}

int mesh_sync_disk(int file) { return syncfs(file); }

off_t mesh_next_data(int file, off_t offset, off_t size) {
    off_t next = lseek(file, offset, SEEK_DATA);
    if (next >= 0) return next;
    return errno == ENXIO ? size : offset;
}

const void *mesh_find(const void *bytes, size_t size, const void *wanted, size_t count) {
    return memmem(bytes, size, wanted, count);
}

int mesh_rename_new(const char *from, const char *to) {
    if (renameat2(AT_FDCWD, from, AT_FDCWD, to, RENAME_NOREPLACE) == 0) return 0;
    return errno == EINVAL ? rename(from, to) : -1;
}
