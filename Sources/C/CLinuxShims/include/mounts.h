// Mounts that are made and attached by descriptors. These calls are outside glibc's module map.
#pragma once
#include <stdint.h>
#include <sys/types.h>

/// A new, detached tmpfs of 16 MiB, without devices and set-user-ID programs.
///
/// @param mode the mode of its root, in octal digits.
int mesh_new_memory(const char *mode);

/// A detached copy of an entry of a directory, with the mounts below it. Neither follows a link nor starts an automount.
int mesh_open_entry_tree(int directory, const char *name);

/// Attaches a detached tree on the file, directory or link that the descriptor `place` refers to.
int mesh_attach_tree(int tree, int place);

/// An O_PATH descriptor of a path below `root`. Fails at a link on the way; a link at the end is opened itself.
int mesh_open_beneath(int root, const char *path);

/// Keeps later mounts of the source out of a copied tree.
int mesh_make_private(int tree);

/// A number for the mount and the file system of an entry, or 0. It doesn't wait for a network or FUSE file system.
uint64_t mesh_mount_of_entry(int directory, const char *name);

/// Swaps two entries in one step.
int mesh_exchange_entries(int directory, const char *name, int other_directory, const char *other_name);

/// Whether any process holds a lock of flock(2) or fcntl(2) on a regular file. The test takes a lock for a moment.
int mesh_is_entry_locked(int directory, const char *name);

/// Asks for `signal` when an entry of the directory changes, until the descriptor is closed.
///
/// @param events bits such as MESH_ENTRY_DELETED.
int mesh_notify_of_entries(int directory, int events, int signal);

/// The flags of F_NOTIFY. A rename counts as a deletion and a creation.
enum {
    MESH_ENTRY_MODIFIED = 0x2,
    MESH_ENTRY_CREATED = 0x4,
    MESH_ENTRY_DELETED = 0x8,
    /// Without this flag only the first change is reported.
    MESH_ENTRY_REPEATEDLY = -0x7FFFFFFF - 1,
};
