// Explains why local edits of a bind mount's directory can't be delivered to its service, and what the user can do.

import AgentLogic
import Glibc
import HostSupport
import Identity
import Workloads

package struct BlockedBindMountEditAdvice {
    private let bind: BindMountWithDataElsewhere
    /// The service's mount for the directory, or nil if no service mounts it yet.
    private let mount: Mount?
    private let here: String

    /// - Parameter here: this host's name; empty on a standalone host.
    package init(_ bind: BindMountWithDataElsewhere, _ mount: Mount?, here: String) {
        (self.bind, self.mount, self.here) = (bind, mount, here)
    }

    private var editsCommand: String {
        "mesh volume edits \(bind.volume) \(ShellWord.quoted(bind.directory))"
    }

    /// The command that moves the data back to the user's directory, or nil on a standalone host. Also nil unless the data
    /// started in a directory on this host, and the mount requires that directory (`isOptional` is false).
    private var moveBackCommand: String? {
        guard !bind.home.isEmpty, let origin = mount?.origin, origin.host == here, !origin.isOptional else {
            return nil
        }
        return "mesh volume move \(bind.volume) \(here)"
    }

    /// A file's path inside the container.
    private func pathInContainer(of file: String) -> String {
        guard let mount else { return file }
        let inner: String = file.isEmpty ? "" : "/" + file
        return mount.target + (inner.hasPrefix(mount.subpath) ? inner.dropFirst(mount.subpath.count) : "")
    }

    private func firstSQLiteFile(among files: [String]) -> String? {
        let signature: [UInt8] = Array("SQLite format 3".utf8)
        return files.lazy.map { $0.hasSuffix("-wal") || $0.hasSuffix("-shm") ? String($0.dropLast(4)) : $0 }
            .first {
                let descriptor: Int32 = open(
                    bind.abbreviatedPathList(of: [$0]), O_RDONLY | O_NONBLOCK | O_CLOEXEC)
                guard descriptor >= 0 else { return false }
                defer { close(descriptor) }
                var head = [UInt8](repeating: 0, count: signature.count)
                return read(descriptor, &head, head.count) == head.count && head == signature
            }
    }

    package func blockedEditsError(for edits: BindMountWithDataElsewhere.LocalEdits) -> CommandError {
        let (what, fix): (String, String) = mostSeriousProblem(with: edits)
        return CommandError(what + "; nothing was changed", fix: fix)
    }

    /// Describes the most serious reason for which these edits are blocked.
    package func mostSeriousProblem(with edits: BindMountWithDataElsewhere.LocalEdits) -> (
        what: String, fix: String
    ) {
        guard edits.obstacle.isEmpty else {
            return (
                "the edits of \(bind.abbreviatedPathList(of: edits.files.isEmpty ? [""] : edits.files)) can't reach \(bind.workload): \(edits.obstacle)",
                "fix the cause (see mesh ps)"
                    + (moveBackCommand.map { ", or move the data back: \($0)" } ?? "")
            )
        }
        if edits.isFirst, !edits.conflicts.isEmpty {
            return (
                "\(bind.abbreviatedPathList(of: edits.conflicts + edits.databases + edits.openFiles)) differs from the files of "
                    + "\(bind.service), and this host has delivered no edits from that directory before",
                "list the files with \(editsCommand), then add --deliver to replace the service's, or --discard to keep them"
            )
        }
        if !edits.reverted.isEmpty, edits.openFiles.isEmpty {
            return (
                "\(bind.abbreviatedPathList(of: edits.reverted)) was delivered, but \(bind.service) has an earlier version again, as "
                    + "after a restore or a failover",
                "deliver your version again with \(editsCommand) --deliver, or keep the service's with --discard"
            )
        }
        if !edits.databases.isEmpty {
            let client: String =
                firstSQLiteFile(among: edits.databases).map {
                    "sqlite3 \(ShellWord.quoted(pathInContainer(of: $0))) 'STATEMENT'"
                }
                ?? "and the database's client"
            return (
                "\(bind.abbreviatedPathList(of: edits.databases)) is an outdated copy of a database, and delivering it would lose "
                    + "the writes of \(bind.service)",
                "drop the edit with \(editsCommand) --discard; then run your statement against the live data, for example "
                    + "with mesh exec \(bind.workload) \(client)"
                    + (moveBackCommand.map { ", or on this host after \($0)" } ?? "")
            )
        }
        if !edits.openFiles.isEmpty {
            return (
                "\(bind.abbreviatedPathList(of: edits.openFiles)) changed here, but \(bind.service) has its own version open for "
                    + "writing, mapped or mounted",
                "run mesh stop \(bind.workload), and repeat this command; or make the change with mesh exec, and drop "
                    + "the edit with \(editsCommand) --discard"
            )
        }
        let file: String = edits.conflicts.first ?? ""
        let place: String = bind.home.isEmpty ? "" : " on \(bind.home)"
        return (
            "\(bind.abbreviatedPathList(of: edits.conflicts)) changed here, and \(bind.workload):\(pathInContainer(of: file)) changed\(place) too, "
                + "by the service or from another checkout",
            "keep your version with \(editsCommand) --deliver, or the service's with --discard; mesh cp copies either one"
        )
    }
}
