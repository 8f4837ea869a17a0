// The user, groups and capabilities with which an image's programs start, in the workload's inner user namespace.

import CLinuxShims
import Glibc
import SystemIO
import Workloads

struct ImageProcessCredentials {
    let user: ImageUser
    /// The bounding set: the capabilities that root may gain.
    let capabilities: UInt64
    /// Whether the user namespace maps only a single ID, so the user and groups can't be changed.
    var isAlone: Bool
    /// Supplementary groups; nil to keep the launcher's.
    let groups: [UInt32]?

    /// Drops capabilities and switches to the image's user. This process must be a fully privileged root in the user namespace.
    ///
    /// - Parameter streams: the program's standard streams. Pipes are chowned to its user, because some programs reopen /dev/stdout.
    func switchToImageUser(standardStreams streams: [Int32]) throws(LaunchFailure) {
        LinuxSecurityModule.enterImageProfile()
        try checked(mesh_bound_capabilities(capabilities), "cannot drop capabilities")
        guard !isAlone else { return }
        if user.userID != 0 { for stream in streams { chownIfPipe(stream) } }
        let fix = { (code: Int32) in code == EINVAL ? ImageProcessCredentials.idFix : "" }
        if let groups {
            try checked(setgroups(groups.count, groups), "cannot set the groups \(groups)", fix: fix)
        }
        try checked(setgid(user.groupID), "cannot switch to group \(user.groupID)", fix: fix)
        try checked(setuid(user.userID), "cannot switch to user \(user.userID)", fix: fix)
    }

    private func chownIfPipe(_ stream: Int32) {
        var status = stat()
        guard fstat(stream, &status) == 0, status.st_mode & S_IFMT == S_IFIFO else { return }
        fchown(stream, user.userID, user.groupID)
    }

    static let idFix =
        "the ID is outside your subordinate ID range; see /etc/subuid, /etc/subgid and usermod --add-subuids"
}
