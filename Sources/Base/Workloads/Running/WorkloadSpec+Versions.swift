// The two version numbers of a spec.
//
// Hosts identify an instance's spec by its `versionHash`, which every release computes identically. A new version requires a
// restart only if its `launchVersion` or the count of `mesh restart` runs differs too. Otherwise running instances adopt it.

import Identity
import Primitives

extension WorkloadSpec {
    /// Returns a hash of the fields that determine how a host runs the workload. The hashed content must never change, because
    /// hosts of every release have to compute the same number.
    ///
    /// - Parameter turn: the number of times that `mesh restart` was run.
    package func versionHash(restartCount turn: UInt64) -> UInt64 {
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

    /// A version number that changes only when a spec change needs a restart. `mesh` derives the number from the spec's canonical
    /// form, and copies the number into later specs until a change needs a restart.
    package var launchVersion: UInt64 { statedLaunchVersion ?? versionHash(restartCount: 0) }

    /// The decoded configuration; nil if `compiled` is empty or invalid. For example, specs that an earlier release stored for a
    /// single host have only the config's text, and an outline has no config.
    package var decodedConfiguration: WorkloadConfiguration? {
        try? WorkloadConfiguration(canonical: compiled)
    }

    /// The decoded configuration without `accepts` and `calls`, which may list a whole network and so take most of the decoding time.
    package var configurationWithoutPeers: WorkloadConfiguration? {
        try? WorkloadConfiguration(canonical: compiled, withPeers: false)
    }
}

extension CBOR {
    /// The first 64 bits of the SHA-256 hash of the item's encoding.
    package var shortHash: UInt64 { SHA256.hash(encoded()).prefix(8).reduce(0) { $0 << 8 | UInt64($1) } }
}
