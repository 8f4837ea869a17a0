// The origin's part: finds the user's edits of a bind's directory since its data left, and sends them to the volume's home.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package struct BindEdits {
    private let bind: MovedBind
    private let paths: MeshPaths
    private var listing: FileListing?
    private var current: [String: FileState] = [:]
    private var isTooLarge: Bool = false

    package init(_ bind: MovedBind, _ paths: MeshPaths) {
        self.bind = bind
        self.paths = paths
        guard let found = FileListing(of: bind, paths) else { return }
        guard let known = found.entries, let entries = FileState.all(in: bind.directory, known: known) else {
            isTooLarge = true
            return
        }
        (listing, current) = (found, entries)
    }

    /// Changes nothing, here or on the home.
    package func preview() -> MovedBind.Edits {
        var result = MovedBind.Edits()
        result.isTooLarge = isTooLarge
        guard let listing else { return result }
        let edits = FileEdits(from: listing, to: current)
        (result.files, result.isCleared) = (edits.edits.map(\.path), edits.isCleared)
        guard !result.files.isEmpty else { return result }
        do {
            try refuseLarge(edits)
            result.conflicts = try send(edits)
        } catch { result.obstacle = CommandError(error).what }
        return result
    }

    package func deliver() throws {
        guard var listing, case var edits = FileEdits(from: listing, to: current), !edits.edits.isEmpty else {
            return
        }
        try refuseLarge(edits)
        edits.isTrial = false
        let root: FilePlace? = FilePlace(root: bind.directory)
        for (index, edit) in edits.edits.enumerated() {
            listing.entries?[edit.path] = edit.after
            guard let after = edit.after else { continue }
            guard let place = root?.below(edit.path),
                let content = after.content(place.name, in: place.parent),
                FileState(place.name, in: place.parent, known: after) == after
            else {
                throw CommandError(
                    "\(bind.paths(of: [edit.path])) can't be read, or is being changed",
                    fix: "check it, and try again")
            }
            edits.edits[index].content = content
        }
        let conflicts: [String] = try send(edits)
        guard conflicts.isEmpty else {
            throw CommandError(
                "cannot apply your edits: \(bind.workload) has changed \(bind.paths(of: conflicts)) too",
                fix: "try again")
        }
        listing.edited = []
        listing.keep(for: bind.volume, paths)
    }

    private func refuseLarge(_ edits: FileEdits) throws {
        let bytes: Int = edits.edits.reduce(0) { $0 + ($1.after?.size ?? 0) }
        guard bytes > Limits.editedBytesMaximum else { return }
        throw CommandError(
            "the edited files total \(Amount.bytes(bytes)), which exceeds the limit of "
                + "\(Amount.bytes(Limits.editedBytesMaximum))",
            fix: "move the large files away, and copy them with mesh cp")
    }

    /// - Returns: the conflicts.
    private func send(_ edits: FileEdits) throws -> [String] {
        let answer: [UInt8]
        if bind.home == ImageHost.ownName(paths) {
            answer = try EditWriter.run(edits.encoded(), on: ManagedVolume(bind.volume, in: paths), paths)
        } else {
            answer = try CommandError.at(bind.home) {
                let link = try HostLink(to: bind.home, paths)
                try link.send(
                    .edits(volume: bind.volume, workload: bind.workload.description, edits.encoded()))
                return try link.answerBytes(within: HostLink.workSeconds)
            }
        }
        return try CBORFields(array: CBOR(canonical: answer)).texts(0)
    }
}
