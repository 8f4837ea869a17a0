// The signed policies stored on this host's disk.
//
//   policy/current              the policy in force, as signed
//   policy/rival, rival-2, …    concurrent policies, while they are in force alongside the current policy
//   policy/replaced-1, …        the last policy of each other signing key; restored if the key of the policy that
//                               replaced it is revoked
//
// Policies are public, and only their signatures make them trusted. The files are still private to their owner.

import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

enum PolicyFiles {
    /// Reads the policies that an earlier node process saved, starting with the current one.
    static func readPoliciesInForce(_ paths: MeshPaths) throws(FileError) -> [[UInt8]] {
        try readPolicyFiles(paths.policyFiles)
    }

    static func readSupersededPolicies(in paths: MeshPaths) throws(FileError) -> [[UInt8]] {
        try readPolicyFiles(replacedPolicyPaths(paths))
    }

    private static func replacedPolicyPaths(_ paths: MeshPaths) -> [String] {
        (1...Limits.policySettlesMaximum).map { "\(paths.policyDirectory)/replaced-\($0)" }
    }

    private static func readPolicyFiles(_ files: [String]) throws(FileError) -> [[UInt8]] {
        var policies: [[UInt8]] = []
        for path in files {
            let bytes = try FileBytes.readPrivate(path, limit: Limits.policyBytesMaximum)
            if let bytes { policies.append(bytes) }
        }
        return policies
    }

    /// Saves the policies to disk. This must happen before they are reported to anyone.
    static func savePoliciesInForce(_ policies: [[UInt8]], in paths: MeshPaths) throws(FileError) {
        try Directory.makePrivate(paths.policyDirectory)
        // Write the current policy last, so that a crash in between doesn't lose a previous current policy that is moving to a
        // `rival` file.
        for (path, bytes) in zip(paths.policyFiles, policies).reversed() {
            try FileBytes.replace(path, with: bytes)
        }
        for path in paths.policyFiles.dropFirst(policies.count) { try FileBytes.remove(path) }
    }

    /// Saves the policies that newer ones have replaced. The files aren't synced to disk, because other hosts normally have these
    /// policies too.
    static func saveReplacedPolicies(_ policies: [[UInt8]], _ paths: MeshPaths) throws(FileError) {
        let files = replacedPolicyPaths(paths)
        for (path, bytes) in zip(files, policies) where try readPolicyFiles([path]) != [bytes] {
            try FileBytes.replace(path, with: bytes, isDurable: false)
        }
        for path in files.dropFirst(policies.count) { try FileBytes.remove(path) }
    }
}
