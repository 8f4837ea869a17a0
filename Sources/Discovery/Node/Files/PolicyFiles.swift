// The signed policies on this disk.
//
//   policy/current              the one in force, as signed
//   policy/rival, rival-2, …    others, as long as they stand beside it
//   policy/replaced-1, …        the last one of each other key; they come back if their successor's key is revoked
//
// They are public, and believed by their signatures alone; they are their owner's all the same, as
// everything of the state directory is.

import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

enum PolicyFiles {
    /// Reads the policies that an earlier node saved, the one in force first.
    static func read(_ paths: MeshPaths) throws(FileError) -> [[UInt8]] { try read(paths.policyFiles) }

    static func readReplaced(_ paths: MeshPaths) throws(FileError) -> [[UInt8]] {
        try read(replacedFiles(paths))
    }

    private static func replacedFiles(_ paths: MeshPaths) -> [String] {
        (1...Limits.policySettlesMaximum).map { "\(paths.policyDirectory)/replaced-\($0)" }
    }

    private static func read(_ files: [String]) throws(FileError) -> [[UInt8]] {
        var policies: [[UInt8]] = []
        for path in files {
            let bytes = try FileBytes.readPrivate(path, limit: Limits.policyBytesMaximum)
            if let bytes { policies.append(bytes) }
        }
        return policies
    }

    /// Saves the policies, before anybody is told of them.
    static func keep(_ policies: [[UInt8]], _ paths: MeshPaths) throws(FileError) {
        try Directory.makePrivate(paths.policyDirectory)
        // The others first: after a crash on the way one is there twice, and none is lost.
        for (path, bytes) in zip(paths.policyFiles, policies).reversed() {
            try FileBytes.replace(path, with: bytes)
        }
        for path in paths.policyFiles.dropFirst(policies.count) { try FileBytes.remove(path) }
    }

    /// Other hosts have them too, so none waits for the disk.
    static func keep(replaced policies: [[UInt8]], _ paths: MeshPaths) throws(FileError) {
        let files = replacedFiles(paths)
        for (path, bytes) in zip(files, policies) where try read([path]) != [bytes] {
            try FileBytes.replace(path, with: bytes, isDurable: false)
        }
        for path in files.dropFirst(policies.count) { try FileBytes.remove(path) }
    }
}
