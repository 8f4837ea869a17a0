// Remembers valid signatures for all simulated hosts together, because dozens of hosts check each signature.
//
// The linker's `--wrap` (Package.swift) redirects the product's calls to this file, so the product needs no hook. Every signature is
// still checked by libsodium once, and an invalid signature is checked every time.

import CSodium

/// The hashes of the keys, messages and signatures that were valid. The probe has only one thread.
nonisolated(unsafe) private var validSignatures: Set<Int> = []

@_cdecl("__wrap_crypto_sign_verify_detached")
public func verifyCachedSignature(
    _ signature: UnsafePointer<UInt8>, _ message: UnsafePointer<UInt8>?, _ count: UInt64,
    _ key: UnsafePointer<UInt8>
) -> Int32 {
    var hasher = Hasher()
    hasher.combine(bytes: UnsafeRawBufferPointer(start: key, count: 32))
    hasher.combine(bytes: UnsafeRawBufferPointer(start: signature, count: 64))
    hasher.combine(bytes: UnsafeRawBufferPointer(start: message, count: Int(count)))
    let hash: Int = hasher.finalize()
    if validSignatures.contains(hash) { return 0 }
    let status: Int32 = crypto_sign_ed25519_verify_detached(signature, message, count, key)
    if status == 0 { validSignatures.insert(hash) }
    return status
}
