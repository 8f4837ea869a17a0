// Opens and writes of the files in a directory, by fanotify(7), whose header is outside glibc's module map.
#pragma once

/// A non-blocking group that can hold opens back. The caller needs CAP_SYS_ADMIN in the initial user namespace.
int mesh_new_file_events(void);

/// Adds the regular files directly in a directory. Each open through that directory then waits for an answer.
int mesh_watch_files(int group, int directory);

struct mesh_file_event {
    /// A new descriptor of the file, which the caller has to close.
    int file;
    /// Whether the event is an open that waits for `mesh_answer_open`. Otherwise it is a write.
    int is_open;
};

/// @return 0, or -1 if no event is waiting.
int mesh_next_file_event(int group, struct mesh_file_event *event);

/// A refused open fails with EPERM.
int mesh_answer_open(int group, int file, int is_allowed);
