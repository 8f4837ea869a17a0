// ML-KEM-768 (FIPS 203) by OpenSSL's libcrypto, from version 3.5 on. All randomness comes from the caller.
#pragma once
#include <stdint.h>

enum { MESH_MLKEM_KEY_BYTES = 1184, MESH_MLKEM_CIPHERTEXT_BYTES = 1088 };

typedef struct mesh_mlkem mesh_mlkem;
typedef struct mesh_mlkem_pair mesh_mlkem_pair;

/// NULL where that library is missing, or lacks ML-KEM. The result is never freed, and is safe from any thread.
mesh_mlkem *mesh_mlkem_load(const char *library);

/// The pair of the seed d || z; writes its encapsulation key. NULL where there is no memory.
mesh_mlkem_pair *mesh_mlkem_generate(const mesh_mlkem *kem, const uint8_t seed[64],
                                     uint8_t key[MESH_MLKEM_KEY_BYTES]);
void mesh_mlkem_free(const mesh_mlkem *kem, mesh_mlkem_pair *pair);

/// 0 where the key isn't valid.
int mesh_mlkem_encapsulate(const mesh_mlkem *kem, const uint8_t key[MESH_MLKEM_KEY_BYTES],
                           const uint8_t seed[32], uint8_t ciphertext[MESH_MLKEM_CIPHERTEXT_BYTES],
                           uint8_t secret[32]);

/// 1 on success. A changed ciphertext gives another secret, and no error.
int mesh_mlkem_decapsulate(const mesh_mlkem *kem, mesh_mlkem_pair *pair,
                           const uint8_t ciphertext[MESH_MLKEM_CIPHERTEXT_BYTES], uint8_t secret[32]);
