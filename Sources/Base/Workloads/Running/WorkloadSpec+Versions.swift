// The two versions of a spec.
//
// Hosts name the spec that an instance follows by its `version`, which every release computes alike. A new version needs a
// new start only if its `launchVersion` differs, too. Otherwise running instances take it over.

import Identity
import Primitives

extension WorkloadSpec {
    /// A hash of all that a host runs by. Its content is fixed: hosts of every release have to come to the same number.
    ///
    /// - Parameter turn: counts `mesh restart`.
    package func version(turn: UInt64) -> UInt64 {
        if isOutline { return statedLaunchVersion ?? 0 }
        var spec = self
        spec.placement = PlacementSettings()
        spec.needs = []
        spec.inheritedEnvironment = []
        spec.source = ""
        spec.hasPrivateAddresses = false
        spec.compiled = []
        spec.statedLaunchVersion = nil
        spec.published = []
        spec.labels = []
        spec.networks = []
        spec.ignoredSettings = []
        spec.mounts = []
        spec.job = JobSettings()
        spec.appliedSource = nil
        spec.imageOrigins = [:]
        spec.hasInit = nil
        spec.addressing = nil
        spec.composeOrigin = nil
        spec.fileOrigins = []
        return CBOR.array([.bytes(spec.encoded()), .unsigned(turn)]).shortHash
    }

    /// Equal for all specs that one running program can follow. `mesh` derives it from the canonical form, and passes it on
    /// for as long as changes need no new start.
    package var launchVersion: UInt64 { statedLaunchVersion ?? version(turn: 0) }

    /// The typed config; nil in specs that an earlier release kept on one host, which have the text alone.
    package var typed: WorkloadConfiguration? { try? WorkloadConfiguration(canonical: compiled) }

    /// The typed config without `accepts` and `calls`. Those list a whole network, so they take most of the time to read.
    package var typedWithoutPeers: WorkloadConfiguration? {
        try? WorkloadConfiguration(canonical: compiled, withPeers: false)
    }
}

extension CBOR {
    /// The first 64 bits of the SHA-256 of its encoding.
    package var shortHash: UInt64 { SHA256.hash(encoded()).prefix(8).reduce(0) { $0 << 8 | UInt64($1) } }
}
