#define _GNU_SOURCE
#include "file_events.h"

#include <fcntl.h>
#include <sys/fanotify.h>
#include <unistd.h>

int mesh_new_file_events(void) {
    // The kernel would let an open pass unchecked if a limited queue were full.
    unsigned flags = FAN_CLASS_CONTENT | FAN_CLOEXEC | FAN_NONBLOCK | FAN_UNLIMITED_QUEUE;
    return fanotify_init(flags, O_RDONLY | O_NONBLOCK | O_LARGEFILE | O_CLOEXEC);
}

int mesh_watch_files(int group, int directory) {
    return fanotify_mark(group, FAN_MARK_ADD, FAN_OPEN_PERM | FAN_MODIFY | FAN_CLOSE_WRITE | FAN_EVENT_ON_CHILD, directory, ".");
}

int mesh_next_file_event(int group, struct mesh_file_event *event) {
    struct fanotify_event_metadata metadata;
    do {
        if (read(group, &metadata, sizeof metadata) != sizeof metadata) return -1;
    } while (metadata.fd < 0);
    *event = (struct mesh_file_event){.file = metadata.fd, .is_open = (metadata.mask & FAN_OPEN_PERM) != 0};
    return 0;
}

int mesh_answer_open(int group, int file, int is_allowed) {
    struct fanotify_response response = {.fd = file, .response = is_allowed ? FAN_ALLOW : FAN_DENY};
    return write(group, &response, sizeof response) < 0 ? -1 : 0;
}
