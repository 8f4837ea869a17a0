// Finds the mesh installation that a command acts on: the current user's, or the one whose directories are specified.

import Glibc
import SystemIO
import Workloads

extension MeshPaths {
    /// Returns the directories of the user who runs this process.
    package static func current() -> MeshPaths { current(ignoringVariables: []) }

    /// Returns whether mesh would use different directories if `variables` were unset, as they would be in a systemd unit.
    package static func areOverridden(by variables: [String]) -> Bool {
        current() != current(ignoringVariables: variables)
    }

    private static func current(ignoringVariables ignored: [String]) -> MeshPaths {
        let userID = geteuid()
        var paths = MeshPaths(
            userID: userID, home: homeDirectory(of: userID),
            environment: { ignored.contains($0) ? nil : nonEmptyEnvironmentValue($0) },
            isUsable: { Directory.isPrivate($0, owner: userID) })
        paths.selectSystemDomainIfNodeIsShared()
        return paths
    }

    /// Switches `domain` to the system-wide domain directory if `nodeDirectory` leads to the node that all users share.
    mutating func selectSystemDomainIfNodeIsShared() {
        if DirectoryOwnership.isNonRootOwnedDirectory(MeshPaths.systemNodeDirectory, sameAs: nodeDirectory) {
            domain = MeshPaths.systemDomain
        }
    }

    private static func nonEmptyEnvironmentValue(_ name: String) -> String? {
        getenv(name).map { String(cString: $0) }.flatMap { $0.isEmpty ? nil : $0 }
    }

    /// Returns $HOME if the user owns that directory, otherwise the home directory from the user database. Returns nil if the
    /// user owns neither.
    private static func homeDirectory(of userID: UInt32) -> String? {
        if let home = nonEmptyEnvironmentValue("HOME"), FileStatus(home)?.owner == userID { return home }
        guard let entry = getpwuid(userID), let directory = entry.pointee.pw_dir else { return nil }
        let home = String(cString: directory)
        return FileStatus(home)?.owner == userID ? home : nil
    }

}

/// Returns the kernel's host name, or an empty string if it has none.
package func ownHostName() -> String {
    var name = [UInt8](repeating: 0, count: 256)
    guard gethostname(&name, name.count - 1) == 0 else { return "" }
    return String(decoding: name.prefix { $0 != 0 }, as: UTF8.self)
}

package enum WorkloadEnvironmentDetector {
    /// Whether this process runs inside a workload, which is detected by /etc/resolv.conf naming the mesh's resolver.
    package static var isInsideWorkload: Bool {
        WorkloadResolvConf.isWorkloadResolvConf(
            (try? FileContent.read("/etc/resolv.conf", atMost: 1 << 16)) ?? [])
    }
}
