// Gives a command the host name and the directories of a test's host, inside the mount namespace that `ip netns exec` has made.
//
//   EnterHost NAME [SOURCE TARGET]… -- COMMAND…
//
// Every command of a test passes through this program. A script would start ten programs for the same steps.
#define _GNU_SOURCE
#include <errno.h>
#include <limits.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <unistd.h>

static void check(int succeeded, const char *action, const char *subject) {
    if (succeeded) return;
    fprintf(stderr, "EnterHost: can't %s %s: %s\n", action, subject, strerror(errno));
    exit(127);
}

int main(int count, char **arguments) {
    int separator = 2;
    while (separator < count && strcmp(arguments[separator], "--") != 0) separator += 2;
    if (separator + 1 >= count) {
        fputs("usage: EnterHost NAME [SOURCE TARGET]... -- COMMAND...\n", stderr);
        return 64;
    }
    const char *name = arguments[1];
    char directory[PATH_MAX];
    check(getcwd(directory, sizeof directory) != NULL, "read", "the working directory");
    check(unshare(CLONE_NEWUTS) == 0 && sethostname(name, strlen(name)) == 0, "set the host name", name);
    for (int index = 2; index < separator; index += 2) {
        check(mount(arguments[index], arguments[index + 1], NULL, MS_BIND | MS_REC, NULL) == 0, "mount", arguments[index]);
    }
    // The working directory still belongs to the mounts that are now hidden.
    check(chdir(directory) == 0 && setenv("PWD", directory, 1) == 0, "enter", directory);
    execvp(arguments[separator + 1], arguments + separator + 1);
    check(0, "start", arguments[separator + 1]);
}
