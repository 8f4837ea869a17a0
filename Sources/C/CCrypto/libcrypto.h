// Opens a libcrypto for the files of this module.
#pragma once
#include <dlfcn.h>
#include <stddef.h>
#include <stdint.h>

static inline int find(void *library, const char *name, void *slot) {
    void *symbol = dlsym(library, name);
    *(void **)slot = symbol;
    return symbol != NULL;
}

/// NULL where it is missing, or older than version 3.`minor`.
static inline void *open_libcrypto(const char *name, unsigned minor) {
    const uint64_t no_load_config = 0x80, no_atexit = 0x80000;
    unsigned (*version)(void);
    int (*init)(uint64_t, const void *);
    void *library = dlopen(name, RTLD_NOW | RTLD_LOCAL);
    if (library == NULL || !find(library, "OPENSSL_version_minor", &version) || version() < minor) return NULL;
    // No openssl.cnf: a file of the host must not choose the provider that sees the keys.
    return find(library, "OPENSSL_init_crypto", &init) && init(no_load_config | no_atexit, NULL) ? library : NULL;
}
