#include "arguments.h"

#include <stddef.h>

static char *none[] = {NULL};
static char **given = none;

/// glibc hands constructors what main(3) gets.
__attribute__((constructor)) static void remember(int count, char **words, char **environment) {
    (void)environment;
    if (count > 0 && words != NULL) given = words;
}

char **mesh_arguments(void) { return given; }
