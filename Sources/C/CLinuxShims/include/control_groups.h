// Control groups. Extended attributes are outside glibc's module map.
#pragma once

/// 1 where the service manager has left the group at this path to those who run in it, else 0.
int mesh_group_is_delegated(const char *path);
