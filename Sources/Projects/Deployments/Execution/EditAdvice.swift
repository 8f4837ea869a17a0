// Explains why the edits of a bind can't be delivered, and what the user can do.

import AgentLogic
import HostSupport
import Identity
import Workloads

package struct EditAdvice {
    private let bind: MovedBind
    private let mount: Mount
    private let here: String

    /// - Parameter here: this host's name; empty on a standalone host.
    package init(_ bind: MovedBind, _ mount: Mount, here: String) {
        (self.bind, self.mount, self.here) = (bind, mount, here)
    }

    private var command: String { "mesh volume edits \(bind.volume) \(ShellWord.quoted(bind.directory))" }

    /// The command that puts the data at the user's path again; nil if that path is in another checkout.
    private var moveBack: String? {
        guard !bind.home.isEmpty, let origin = mount.origin, origin.host == here, !origin.isOptional else {
            return nil
        }
        return "mesh volume move \(bind.volume) \(here)"
    }

    /// A file's path inside the container.
    private func inside(_ file: String) -> String {
        let inner: String = file.isEmpty ? "" : "/" + file
        return mount.target + (inner.hasPrefix(mount.subpath) ? inner.dropFirst(mount.subpath.count) : "")
    }

    package func refusal(of edits: MovedBind.Edits) -> CommandError {
        let (what, fix): (String, String) = problem(with: edits)
        return CommandError(what + "; nothing was changed", fix: fix)
    }

    /// Describes the most serious reason for which these edits are blocked.
    package func problem(with edits: MovedBind.Edits) -> (what: String, fix: String) {
        guard edits.obstacle.isEmpty else {
            return (
                "the edits of \(bind.paths(of: edits.files)) can't reach \(bind.workload): \(edits.obstacle)",
                "fix the cause" + (moveBack.map { ", or move the data back: \($0)" } ?? "")
            )
        }
        if edits.isFirst, !edits.conflicts.isEmpty {
            return (
                "\(bind.paths(of: edits.conflicts + edits.databases + edits.openFiles)) differs from the files of "
                    + "\(bind.service), and this host has delivered no edits from that directory before",
                "list the files with \(command), then add --deliver to replace the service's, or --discard to keep them"
            )
        }
        if let file = edits.databases.first {
            let database: String = inside(edits.databases.min { $0.count < $1.count } ?? file)
            return (
                "\(bind.paths(of: edits.databases)) is an outdated copy of a database, and delivering it would lose "
                    + "the writes of \(bind.service)",
                "drop the edit with \(command) --discard; then run your statement against the live data, for example "
                    + "with mesh exec \(bind.workload) sqlite3 \(ShellWord.quoted(database)) 'STATEMENT'"
                    + (moveBack.map { ", or on this host after \($0)" } ?? "")
            )
        }
        if !edits.openFiles.isEmpty {
            return (
                "\(bind.paths(of: edits.openFiles)) changed here, but \(bind.service) has its own version open for "
                    + "writing or mapped",
                "run mesh stop \(bind.workload), and repeat this command; or make the change with mesh exec, and drop "
                    + "the edit with \(command) --discard"
            )
        }
        let file: String = edits.conflicts.first ?? ""
        let place: String = bind.home.isEmpty ? "" : " on \(bind.home)"
        return (
            "\(bind.paths(of: edits.conflicts)) changed here, and \(bind.workload):\(inside(file)) changed\(place) too",
            "keep your version with \(command) --deliver, or the service's with --discard; mesh cp copies either one"
        )
    }
}
