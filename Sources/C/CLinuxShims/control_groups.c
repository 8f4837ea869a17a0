#include "control_groups.h"

#include <sys/xattr.h>

int mesh_group_is_delegated(const char *path) {
    // systemd sets both; only root can read the first.
    static const char *const names[] = {"trusted.delegate", "user.delegate"};
    for (int index = 0; index < 2; index++) {
        char value = 0;
        if (getxattr(path, names[index], &value, 1) == 1 && value == '1') return 1;
    }
    return 0;
}
