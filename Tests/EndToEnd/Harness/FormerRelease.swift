// The files of earlier releases, which lie outside the repository.

import Foundation
import Testing

/// A release by its commit, which is also the name of its directory in `MESH_RELEASES` and in Scripts/releases.
enum FormerRelease: String, Sendable, CaseIterable {
    /// The build that was published before 0.1.0.
    case firstBuild = "0e2c0e2"
    case version1 = "d400dae"
    case version2 = "c648c7a7"
    case version3 = "0f5d99b9"
    /// Release 0.4.0 with guests and HTTP ports.
    case version4 = "fbf1f80b"

    /// The release with which this build has to work in one domain.
    static let previous: FormerRelease = allCases[allCases.count - 1]

    /// The output of the release's `mesh --version`.
    var version: String {
        switch self {
        case .firstBuild, .version1: "0.1.0"
        case .version2: "0.2.0"
        case .version3: "0.3.0"
        case .version4: "0.4.0"
        }
    }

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
    var skipReason: String? { skipReason(without: archive) }

    /// The reason to skip a test that needs this file of the release, or nil if the file exists.
    func skipReason(without path: String) -> String? {
        guard FormerRelease.root != nil else {
            return "MESH_RELEASES isn't set; Scripts/build-releases builds the earlier releases"
        }
        guard !FileManager.default.fileExists(atPath: path) else { return nil }
        // .ci/allowed-skips recognizes this reason by its path.
        return "MESH_RELEASES has no \(path); docs/internals/testing.md describes that file"
    }
}

extension Trait where Self == ConditionTrait {
    /// Skips a test unless the executables of these releases are there.
    static func needs(_ releases: FormerRelease...) -> Self {
        let reason: String? = releases.compactMap { $0.skipReason }.first
        return .enabled(if: reason == nil, reason.map { Comment(rawValue: $0) })
    }
}
