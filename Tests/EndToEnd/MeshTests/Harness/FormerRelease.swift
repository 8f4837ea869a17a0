// The files of earlier releases, which lie outside the repository.

import Foundation
import Testing

/// A release by its commit, which is also the name of its directory in `MESH_RELEASES` and in Scripts/build-releases.
enum FormerRelease: String, Sendable {
    /// The build that was published before 0.1.0.
    case firstBuild = "0e2c0e2"
    case version1 = "d400dae"
    case version2 = "c648c7a7"
    case version3 = "0f5d99b9"

    /// The absolute path of `MESH_RELEASES`, or nil if that isn't set.
    static let root: String? = {
        guard let path = ProcessInfo.processInfo.environment["MESH_RELEASES"], !path.isEmpty else {
            return nil
        }
        return URL(filePath: path).absoluteURL.standardized.path
    }()

    var directory: String { "\(FormerRelease.root ?? "/nonexistent")/\(rawValue)" }

    /// The archive of the executables.
    var archive: String { directory + "/bin.tar.xz" }

    /// The archive of a state directory that those executables left.
    var savedState: String { directory + "/state.tar.xz" }

    /// The reason to skip a test that needs the executables, or nil if they are there.
    var skipReason: String? {
        guard FormerRelease.root != nil else {
            return "MESH_RELEASES isn't set; Scripts/build-releases builds the earlier releases"
        }
        guard !FileManager.default.fileExists(atPath: archive) else { return nil }
        return "MESH_RELEASES has no \(archive); Scripts/build-releases builds the earlier releases"
    }
}

extension Trait where Self == ConditionTrait {
    /// Skips a test unless the executables of these releases are there.
    static func needs(_ releases: FormerRelease...) -> Self {
        skipped(because: releases.compactMap { $0.skipReason }.first)
    }

    /// Skips a test unless a release's saved state is there.
    static func needsSavedState(of release: FormerRelease) -> Self {
        guard !FileManager.default.fileExists(atPath: release.savedState) else {
            return skipped(because: nil)
        }
        // .ci/allowed-skips recognizes this reason by its path.
        let reason =
            "MESH_RELEASES has no \(release.savedState); docs/internals/testing.md describes that file"
        return skipped(because: release.skipReason ?? reason)
    }

    private static func skipped(because reason: String?) -> Self {
        .enabled(if: reason == nil, reason.map { Comment(rawValue: $0) })
    }
}
