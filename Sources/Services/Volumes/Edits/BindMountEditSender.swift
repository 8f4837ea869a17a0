// Finds the user's edits to a bind mount's directory that the service doesn't use directly, and sends them to the volume's home host.
//
// Theory of operation
//
//   A `BindMountListing` records the directory as it was when the data moved away, or at the last delivery. Each difference
//   from that listing is an edit. A directory without a listing is compared with the home host's files instead: nothing is
//   removed, and each differing file is a conflict that only the user can resolve.
//
//   Unedited files are compared with the home host's too, because a restore, a failover or another checkout may have
//   changed them there. A file that has reverted to a version from before its delivery is a conflict. Other differences
//   are only reported, because they are usually the service's own writes.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

package struct BindMountEditSender {
    private let bind: BindMountWithDataElsewhere
    private let paths: MeshPaths
    /// The earlier listing of the directory's files, against which edits are detected. Nil if there is nothing to compare or the
    /// directory is too large.
    private var listing: BindMountListing?
    private var current: [String: FileFingerprint] = [:]
    private var isCheckout: Bool = false
    private var isFirst: Bool = false
    private var isTooLarge: Bool = false

    package init(_ bind: BindMountWithDataElsewhere, _ paths: MeshPaths) {
        self.bind = bind
        self.paths = paths
        if isOnHomeHost {
            guard let record = VolumeLineageStore(paths: paths).record(of: bind.volume), record.isMade,
                record.location.isEmpty
            else { return }
        }
        let own: BindMountListing? = BindMountListing(of: bind, paths)
        let found: BindMountListing? = own ?? BindMountListing.loadCheckoutListing(for: bind, paths)
        (isCheckout, isFirst) = (own == nil, found == nil)
        let record: BindMountListing =
            found ?? BindMountListing(directory: bind.directory, usedAt: 0, entries: [:])
        guard let known = record.entries,
            let entries = FileFingerprint.scanTree(in: bind.directory, known: known, isCheckout: isCheckout)
        else {
            isTooLarge = true
            return
        }
        if !isFirst || !entries.isEmpty { (listing, current) = (record, entries) }
    }

    private var isOnHomeHost: Bool {
        bind.home.isEmpty || bind.home == ImageServerWorkload.localHostName(paths)
    }

    /// Reports the pending edits and conflicts, without changing anything locally or on the home host.
    ///
    /// - Parameter chosen: files to treat as edited even if the user hasn't changed them.
    package func previewEditsAndConflicts(treatingAsEdited chosen: [String] = [])
        -> BindMountWithDataElsewhere.LocalEdits
    {
        var result = BindMountWithDataElsewhere.LocalEdits()
        result.isTooLarge = isTooLarge
        guard let listing else { return result }
        var edits = BindMountEditSet(from: listing, to: current)
        (result.isFirst, result.isCleared) = (isFirst, edits.isCleared)
        do {
            (result.reverted, result.differing) = try compareUneditedFilesWithHomeHost(
                addingTo: &edits, treatingAsEdited: chosen)
            let review: FileEditsResponse = try dryRunOnHomeHost(&edits)
            (result.conflicts, result.databases) = (review.conflicts, review.databases)
            result.openFiles = review.openFiles
            if !review.isBlocked { try checkSizeLimit(edits) }
        } catch { result.obstacle = CommandError(error).what }
        result.files = edits.edits.map(\.path)
        return result
    }

    /// Sends all edits to the volume's home host. Throws and sends none if an edit is blocked by a conflict, a database file or
    /// an open file.
    package func deliverEditsToHomeHost() throws {
        guard let listing, case var edits = BindMountEditSet(from: listing, to: current), !edits.edits.isEmpty
        else {
            return
        }
        let all: [BindMountEditSet.Edit] = edits.edits
        try throwIfEditsAreBlocked(by: try dryRunOnHomeHost(&edits))
        try deliverReviewedEdits(edits)
        try recordInBaselineListing(all)
    }

    /// Delivers the edits, and resolves each conflict in favor of the user's file. Edits to database files stay pending.
    package func deliverEditsOverwritingConflicts(treatingAsEdited chosen: [String] = []) throws {
        guard let listing, case var edits = BindMountEditSet(from: listing, to: current) else { return }
        _ = try compareUneditedFilesWithHomeHost(addingTo: &edits, treatingAsEdited: chosen)
        let all: [BindMountEditSet.Edit] = edits.edits
        let found: FileEditsResponse = try dryRunOnHomeHost(&edits)
        guard found.isComplete else { throw outdatedHomeHostError }
        if !found.openFiles.isEmpty { try throwIfEditsAreBlocked(by: found) }
        let (conflicts, databases) = (Set(found.conflicts), Set(found.databases))
        edits.edits = edits.edits.filter { !databases.contains($0.path) }.map {
            conflicts.contains($0.path)
                ? BindMountEditSet.Edit(path: $0.path, before: nil, after: $0.after, isKnown: false) : $0
        }
        edits.usedAt = .max
        try deliverReviewedEdits(edits)
        try recordInBaselineListing(all.filter { !databases.contains($0.path) })
    }

    /// Resolves conflicts by keeping the service's version of each file. This covers the files whose edit by the user is blocked,
    /// and the unedited files that differ from those on the host that stores the volume.
    ///
    /// - Returns: the paths of these files.
    package func resolveConflictsInFavorOfService() throws -> [String] {
        guard let listing, case var edits = BindMountEditSet(from: listing, to: current) else { return [] }
        let differing: [String] = try compareUneditedFilesWithHomeHost(addingTo: &edits, treatingAsEdited: [])
            .differing
        let all: [BindMountEditSet.Edit] =
            edits.edits + BindMountEditSet(comparing: differing, in: current).edits
        let review: FileEditsResponse = try dryRunOnHomeHost(&edits)
        let blocked = Set(review.conflicts + review.databases + review.openFiles + differing)
        // If there is no listing yet against which to detect later edits, this call creates it. The listing must then also
        // include the files that the volume already has.
        try recordInBaselineListing(all.filter { isFirst || blocked.contains($0.path) }, discarding: blocked)
        return blocked.sorted()
    }

    // MARK: Comparing and sending edits

    /// Compares the files that the user hasn't edited with those on the host that stores the volume. Adds to `edits` the `chosen`
    /// files, and each file that has reverted on that host to a version from before the user last sent it.
    ///
    /// - Returns: the reverted files, and the other files that differ. Outdated database files are in neither list.
    private func compareUneditedFilesWithHomeHost(
        addingTo edits: inout BindMountEditSet, treatingAsEdited chosen: [String]
    ) throws -> (
        reverted: [String], differing: [String]
    ) {
        guard let listing, !edits.isCleared else { return ([], []) }
        let paths: Set<String> = Set(current.keys).union(listing.deliveries.keys)
            .subtracting(listing.discarded.subtracting(chosen)).subtracting(edits.edits.map(\.path)).filter {
                current[$0]?.kind != .directory
            }
        guard !paths.isEmpty else { return ([], []) }
        let review: FileEditsResponse = try sendEditsToHomeHost(
            BindMountEditSet(comparing: Array(paths), in: current))
        let differing: [String] = (review.conflicts + review.openFiles).sorted()
        let reverted: [String] = differing.filter { path in
            review.times[path].map { $0 < listing.deliveries[path] ?? .min } == true
        }
        let added: Set<String> = Set(differing + review.databases).intersection(chosen).union(reverted)
        edits.edits += BindMountEditSet(comparing: Array(added), in: current).edits
        return (reverted, differing.filter { !added.contains($0) && current[$0] != nil })
    }

    private func deliverReviewedEdits(_ reviewed: BindMountEditSet) throws {
        guard case var edits = reviewed, !edits.edits.isEmpty else { return }
        try checkSizeLimit(edits)
        try loadFileContents(into: &edits)
        edits.isTrial = false
        try throwIfEditsAreBlocked(by: try sendEditsToHomeHost(edits))
    }

    /// Sends the edits as a dry run to the host that stores the volume. If there is no earlier listing of the directory to
    /// compare with, also removes from `edits` the changes that the volume already has.
    private func dryRunOnHomeHost(_ edits: inout BindMountEditSet) throws -> FileEditsResponse {
        guard !edits.edits.isEmpty else { return FileEditsResponse() }
        var review: FileEditsResponse = try sendEditsToHomeHost(edits)
        if !review.isComplete {
            guard !isFirst, let root = ParentRelativeFileLocation(root: bind.directory) else {
                throw outdatedHomeHostError
            }
            var databases = DatabaseFileDetector(in: root)
            review.databases = edits.edits.map(\.path).filter { databases.belongsToDatabase($0) }
        }
        guard isFirst else { return review }
        let unchanged = Set(review.unchanged)
        edits.edits.removeAll { unchanged.contains($0.path) }
        // Treat a file as a conflict even if the home host lacks it, because the service may have deleted the file.
        let others = Set(review.databases + review.openFiles)
        let conflicts = Set(review.conflicts)
        review.conflicts = edits.edits.filter {
            !others.contains($0.path) && ($0.after?.kind != .directory || conflicts.contains($0.path))
        }.map(\.path)
        return review
    }

    private var outdatedHomeHostError: CommandError {
        CommandError(
            "\(bind.home) runs an earlier release, which can't do this safely", fix: "see mesh upgrade")
    }

    private func throwIfEditsAreBlocked(by review: FileEditsResponse) throws {
        guard review.isBlocked else { return }
        throw CommandError(
            "cannot apply your edits: \(bind.workload) is using or has changed "
                + bind.abbreviatedPathList(of: review.databases + review.openFiles + review.conflicts),
            fix: "see mesh volume edits \(bind.volume) \(ShellWord.quoted(bind.directory))")
    }

    private func checkSizeLimit(_ edits: BindMountEditSet) throws {
        let bytes: Int = edits.edits.reduce(0) { $0 + ($1.after?.size ?? 0) }
        guard bytes > Limits.editedBytesMaximum else { return }
        throw CommandError(
            "the edited files total \(HumanReadable.bytes(bytes)), which exceeds the limit of "
                + "\(HumanReadable.bytes(Limits.editedBytesMaximum))",
            fix: "move the large files away, and copy them with mesh cp")
    }

    private func loadFileContents(into edits: inout BindMountEditSet) throws {
        let root: ParentRelativeFileLocation? = ParentRelativeFileLocation(root: bind.directory)
        for (index, edit) in edits.edits.enumerated() {
            guard let after = edit.after else { continue }
            guard let place = root?.descendant(edit.path),
                let content = after.readContent(place.name, in: place.parent),
                FileFingerprint(place.name, in: place.parent, known: after) == after
            else {
                throw CommandError(
                    "\(bind.abbreviatedPathList(of: [edit.path])) can't be read, or is being changed",
                    fix: "check it, and try again")
            }
            edits.edits[index].content = content
        }
    }

    /// Adds the edits to the saved listing of the directory, against which edits are detected. The edits then no longer count as
    /// pending.
    private func recordInBaselineListing(
        _ edits: [BindMountEditSet.Edit], discarding discarded: Set<String> = []
    ) throws {
        guard var listing else { return }
        let now: Int = Int(WallTime.current().milliseconds) * 1_000_000
        for edit in edits {
            listing.entries?[edit.path] = edit.after
            listing.edited.remove(edit.path)
            listing.discarded.remove(edit.path)
            let isFile: Bool = (edit.after ?? edit.before)?.kind != .directory
            listing.deliveries[edit.path] = isFile && !discarded.contains(edit.path) ? now : nil
        }
        listing.discarded.formUnion(discarded.filter { current[$0] != nil })
        if listing.deliveries.count > BindMountWithDataElsewhere.LocalEdits.filesMaximum {
            listing.deliveries = listing.deliveries.filter { current[$0.key] != nil }
        }
        try listing.save(for: bind.volume, isCheckout: isCheckout, paths: paths)
    }

    private func sendEditsToHomeHost(_ edits: BindMountEditSet) throws -> FileEditsResponse {
        let answer: [UInt8]
        if isOnHomeHost {
            answer = try VolumeEditWriter.applyEditsInWorker(
                edits.encoded(), on: ManagedVolume(bind.volume, in: paths), paths)
        } else {
            // Check the host's status first, because a connection to a lost host is slow to fail.
            guard
                try DomainHosts.connectIfDomainStateReceived(paths).map({
                    try HostStatusLookup.isAlive(bind.home, $0)
                })
                    != false
            else {
                throw CommandError("\(bind.home) is not responding", fix: "see mesh ps")
            }
            answer = try CommandError.withHostPrefix(bind.home) {
                let link = try AuthenticatedHostConnection(to: bind.home, paths)
                try link.send(
                    .edits(volume: bind.volume, workload: bind.workload.description, edits.encoded()))
                return try link.receiveBytesResponse(within: AuthenticatedHostConnection.workSeconds)
            }
        }
        return try FileEditsResponse(canonical: answer)
    }
}
