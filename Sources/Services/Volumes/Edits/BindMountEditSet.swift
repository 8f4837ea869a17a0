// The user's edits to the files in a bind-mounted directory, as they are sent to the host that now stores the data. Also defines
// when an edit conflicts with a change that the service made.

import Primitives

struct BindMountEditSet: Equatable {
    struct Edit: Equatable {
        let path: String
        /// The file's state before the edit. Nil for a new file, or if `isKnown` is false.
        let before: FileFingerprint?
        /// The file's state after the edit, or nil if the file was removed.
        let after: FileFingerprint?
        /// Whether `before` is known. `before` is normally the file's state when mesh moved the data out of the user's directory,
        /// or when an edit of the file was last delivered.
        var isKnown: Bool = true
        var content: [UInt8] = []
    }

    /// The maximum number of file removals that are applied to the volume. If the user removes more files, mesh assumes a cleanup
    /// of the unused directory, and doesn't apply the removals.
    private static let removalsMaximum: Int = 20

    /// The edits in order of application: removals first, and each directory before its new files.
    var edits: [Edit] = []
    /// A program last used the directory at this time or later, in nanoseconds since 1970. See `BindMountListing.usedAt`.
    var usedAt: Int = 0
    /// Whether this is a dry run, in which the host that stores the volume only checks for conflicts.
    var isTrial: Bool = true
    /// Whether the host that sends the edits understands all fields of a `FileEditsResponse`. Earlier releases read only the conflicts.
    var readsReview: Bool = true
    /// The volume's open and mounted files. The host that stores the volume fills this in before it passes the edits to its
    /// worker process.
    var filesInUse = FilesInUse()
    private(set) var isCleared: Bool = false

    init(from listing: BindMountListing, to current: [String: FileFingerprint]) {
        let former: [String: FileFingerprint] = listing.entries ?? [:]
        usedAt = listing.usedAt
        let removed: [String] = former.keys.filter { current[$0] == nil }.sorted(by: >)
        let hasFiles: Bool = current.contains { $0.value.kind != .directory && !$0.key.hasPrefix(".") }
        isCleared =
            !removed.isEmpty && !hasFiles
            || removed.count { former[$0]?.kind != .directory } > BindMountEditSet.removalsMaximum
        if !isCleared { edits = removed.map { Edit(path: $0, before: former[$0], after: nil) } }
        for (path, state) in current.sorted(by: { $0.key < $1.key }) {
            if listing.edited.contains(path) {
                edits.append(Edit(path: path, before: nil, after: state, isKnown: false))
            } else if former[path].map({ $0.hasSameContent(as: state) && $0.permissions == state.permissions }
            )
                != true
            {
                edits.append(Edit(path: path, before: former[path], after: state))
            }
        }
    }

    /// Creates a dry run that compares `paths` with the files on the host that stores the volume. The response reports a path as
    /// blocked if that host's file differs from the fingerprint in `current`.
    init(comparing paths: [String], in current: [String: FileFingerprint]) {
        edits = paths.sorted().map { Edit(path: $0, before: current[$0], after: current[$0]) }
    }

    /// Returns whether the service has also changed the edited file, and in a different way.
    func isConflict(_ edit: Edit, with current: FileFingerprint?) -> Bool {
        guard let current else { return edit.before != nil && edit.after != nil }
        if [edit.before, edit.after].contains(where: { $0?.hasSameContent(as: current) == true }) {
            return false
        }
        return edit.isKnown || current.modified > usedAt
    }

    func encoded() -> [UInt8] {
        let items: [CBOR] = edits.map {
            .array([
                .text($0.path), $0.before?.cbor ?? .null, $0.after?.cbor ?? .null, .bool($0.isKnown),
                .bytes($0.content),
            ])
        }
        let inodes: CBOR = filesInUse.inodes.map { .array($0.sorted().map { .unsigned($0) }) } ?? .null
        return CBOR.array([
            .array(items), .unsigned(UInt64(clamping: usedAt)), .bool(isTrial), .bool(readsReview), inodes,
            .texts(filesInUse.mounts.sorted()),
        ]).encoded()
    }

    init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "edits", atLeast: 3)
        for item in try fields.array(0) {
            let edit = try CBORFields(array: item, of: "edit", atLeast: 5)
            try edits.append(
                Edit(
                    path: edit.text(0), before: edit.optionalValue(1, as: FileFingerprint.init),
                    after: edit.optionalValue(2, as: FileFingerprint.init), isKnown: edit.bool(3),
                    content: edit.bytes(4)))
        }
        (usedAt, isTrial) = try (Int(clamping: fields.unsigned(1)), fields.bool(2))
        readsReview = fields.isTrue(3)
        guard fields.count > 5 else { return }
        filesInUse.inodes = (try? fields.array(4)).map { Set($0.compactMap(\.asUnsigned)) }
        filesInUse.mounts = Set(try fields.texts(5))
    }
}

/// The response to a `BindMountEditSet` from the host that stores the volume. If the response reports a blocked edit, for example
/// because of a conflict, no file was written.
struct FileEditsResponse: Equatable {
    /// The files that both the user and the service have changed.
    var conflicts: [String] = []
    var databases: [String] = []
    var openFiles: [String] = []
    /// The files that already have the edited content.
    var unchanged: [String] = []
    /// The modification times of the files in `conflicts` and `openFiles`, on the host that stores the volume.
    var times: [String: Int] = [:]
    /// Whether all fields are filled in. False if the responding host runs an earlier release, which reports only the conflicts.
    private(set) var isComplete: Bool = true

    var isBlocked: Bool { !(conflicts.isEmpty && databases.isEmpty && openFiles.isEmpty) }

    func encoded() -> [UInt8] {
        let lists: [CBOR] = [conflicts, databases, openFiles, unchanged].map { .texts($0) }
        return CBOR.array(lists + [.textKeyedMap(times) { .unsigned(UInt64(clamping: $0)) }]).encoded()
    }
}

extension FileEditsResponse {
    init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "edit review", atLeast: 1)
        conflicts = try fields.texts(0)
        isComplete = fields.count > 4
        if isComplete {
            (databases, openFiles, unchanged) = try (fields.texts(1), fields.texts(2), fields.texts(3))
            times = try fields.textKeyedMap(4, "times") { $0.asUnsigned.map(Int.init(clamping:)) }
        }
    }
}
