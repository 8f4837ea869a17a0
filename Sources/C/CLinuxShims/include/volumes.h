// Copies of volumes. ptrace(2) is variadic; the others are outside glibc's module map.
#pragma once
#include <stddef.h>
#include <sys/types.h>

/// Stops a thread until the caller ends. Neither the thread nor its parent gets a signal. 0, or -1 with errno.
int mesh_hold_thread(pid_t thread);

/// flistxattr(2), fgetxattr(2) and lsetxattr(2).
ssize_t mesh_list_attributes(int file, void *names, size_t size);
ssize_t mesh_get_attribute(int file, const char *name, void *value, size_t size);
int mesh_set_attribute(const char *path, const char *name, const void *value, size_t size);

/// syncfs(2).
int mesh_sync_disk(int file);

/// The offset of the first data at or behind `offset`, past any hole; `size` where only a hole follows.
off_t mesh_next_data(int file, off_t offset, off_t size);

/// memmem(3).
const void *mesh_find(const void *bytes, size_t size, const void *wanted, size_t count);

/// rename(2) that fails with EEXIST in place of replacing an empty directory, where the file system can.
int mesh_rename_new(const char *from, const char *to);

/// Takes room on the disk for a part of a file, whose size stays. 0 also where the file system can't; else -1 with errno.
int mesh_reserve(int file, off_t offset, off_t size);
