// The file tree of an image. openat2(2) and pivot_root(2) are outside glibc's module map.
#pragma once
#include <stdint.h>
#include <sys/types.h>

/// O_PATH, which glibc's module map leaves out: a descriptor of a place, by which nothing can be read.
enum { MESH_PLACE_ONLY = 010000000 };

/// As mesh_open_tree, for a path that must not contain any link. -1 with errno, which is ELOOP for a link.
int mesh_open_tree_without_links(const char *path, int is_recursive);

/// Opens `path` as a process would whose root is `root`: links lead nowhere else. Close-on-exec; -1 with errno.
int mesh_open_inside(int root, const char *path, int flags);

/// Makes the current directory, which must be a mount, the root of this mount namespace, and lets go of the old one.
int mesh_change_root(void);

/// Takes everything out of the bounding set but those capabilities (bits of 1 << CAP_…) that `kept` names, so that
/// nothing that this process executes has more. 0, or -1 with errno.
int mesh_bound_capabilities(uint64_t kept);

/// Makes a mount read-only, and with `is_recursive` those in it. `tree`: of mesh_open_tree, or any directory's descriptor
/// that is a mount. 0, or -1 with errno.
int mesh_make_read_only(int tree, int is_recursive);

/// Devices in it can't be opened from then on. 0, or -1 with errno.
int mesh_forbid_devices(int tree);

/// Gives each of two paths what the other one was, in one step. 0, or -1 with errno: EINVAL where the file system can't.
int mesh_exchange(const char *one, const char *other);
