#include "mlkem.h"

#include <stdlib.h>

#include "libcrypto.h"

// OSSL_PARAM. A list of them ends with one of zeros.
typedef struct {
    const char *name;
    unsigned type;
    const void *data;
    size_t size, returned_size;
} parameter;

enum { octet_string = 5 };
static const char algorithm[] = "ML-KEM-768";

struct mesh_mlkem {
    void *(*context_of_name)(void *, const char *, const char *);
    void *(*context_of_key)(void *, void *, const char *);
    void (*context_free)(void *);
    int (*set)(void *, const parameter *);
    int (*generate_init)(void *);
    int (*generate)(void *, void **);
    int (*get_public)(const void *, uint8_t *, size_t *);
    void *(*new_public)(void *, const char *, const char *, const uint8_t *, size_t);
    void (*key_free)(void *);
    int (*encapsulate_init)(void *, const parameter *);
    int (*encapsulate)(void *, uint8_t *, size_t *, uint8_t *, size_t *);
    int (*decapsulate_init)(void *, const parameter *);
    int (*decapsulate)(void *, uint8_t *, size_t *, const uint8_t *, size_t);
};

mesh_mlkem *mesh_mlkem_load(const char *name) {
    void *library = open_libcrypto(name, 5);
    mesh_mlkem *kem = library == NULL ? NULL : calloc(1, sizeof *kem);
    if (kem == NULL) return NULL;
    int found = find(library, "EVP_PKEY_CTX_new_from_name", &kem->context_of_name)
        && find(library, "EVP_PKEY_CTX_new_from_pkey", &kem->context_of_key)
        && find(library, "EVP_PKEY_CTX_free", &kem->context_free)
        && find(library, "EVP_PKEY_CTX_set_params", &kem->set)
        && find(library, "EVP_PKEY_keygen_init", &kem->generate_init)
        && find(library, "EVP_PKEY_generate", &kem->generate)
        && find(library, "EVP_PKEY_get_raw_public_key", &kem->get_public)
        && find(library, "EVP_PKEY_new_raw_public_key_ex", &kem->new_public)
        && find(library, "EVP_PKEY_free", &kem->key_free)
        && find(library, "EVP_PKEY_encapsulate_init", &kem->encapsulate_init)
        && find(library, "EVP_PKEY_encapsulate", &kem->encapsulate)
        && find(library, "EVP_PKEY_decapsulate_init", &kem->decapsulate_init)
        && find(library, "EVP_PKEY_decapsulate", &kem->decapsulate);
    // It may have been built without.
    void *context = found ? kem->context_of_name(NULL, algorithm, NULL) : NULL;
    if (context == NULL) {
        free(kem);
        return NULL;
    }
    kem->context_free(context);
    return kem;
}

mesh_mlkem_pair *mesh_mlkem_generate(const mesh_mlkem *kem, const uint8_t seed[64],
                                     uint8_t key[MESH_MLKEM_KEY_BYTES]) {
    parameter given[2] = {{"seed", octet_string, seed, 64, SIZE_MAX}};
    void *context = kem->context_of_name(NULL, algorithm, NULL), *pair = NULL;
    size_t count = MESH_MLKEM_KEY_BYTES;
    int made = context != NULL && kem->generate_init(context) > 0 && kem->set(context, given) > 0
        && kem->generate(context, &pair) > 0 && kem->get_public(pair, key, &count) > 0;
    kem->context_free(context);
    if (made) return pair;
    kem->key_free(pair);
    return NULL;
}

// libcrypto clears the private key.
void mesh_mlkem_free(const mesh_mlkem *kem, mesh_mlkem_pair *pair) { kem->key_free(pair); }

int mesh_mlkem_encapsulate(const mesh_mlkem *kem, const uint8_t key[MESH_MLKEM_KEY_BYTES],
                           const uint8_t seed[32], uint8_t ciphertext[MESH_MLKEM_CIPHERTEXT_BYTES],
                           uint8_t secret[32]) {
    parameter given[2] = {{"ikme", octet_string, seed, 32, SIZE_MAX}};
    // This makes the modulus check of FIPS 203, 7.2.
    void *theirs = kem->new_public(NULL, algorithm, NULL, key, MESH_MLKEM_KEY_BYTES);
    void *context = theirs == NULL ? NULL : kem->context_of_key(NULL, theirs, NULL);
    size_t count = MESH_MLKEM_CIPHERTEXT_BYTES, secret_count = 32;
    int done = context != NULL && kem->encapsulate_init(context, given) > 0
        && kem->encapsulate(context, ciphertext, &count, secret, &secret_count) > 0;
    kem->context_free(context);
    kem->key_free(theirs);
    return done;
}

int mesh_mlkem_decapsulate(const mesh_mlkem *kem, mesh_mlkem_pair *pair,
                           const uint8_t ciphertext[MESH_MLKEM_CIPHERTEXT_BYTES], uint8_t secret[32]) {
    void *context = kem->context_of_key(NULL, pair, NULL);
    size_t count = 32;
    int done = context != NULL && kem->decapsulate_init(context, NULL) > 0
        && kem->decapsulate(context, secret, &count, ciphertext, MESH_MLKEM_CIPHERTEXT_BYTES) > 0;
    kem->context_free(context);
    return done;
}
