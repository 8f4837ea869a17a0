// A listing of the files in a bind mount's directory, taken when the data moved away from that directory. Any later difference
// from the listing is an edit by the user.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

struct BindMountListing: Equatable {
    private static let fileBytesMaximum: Int = 64 << 20
    private static let checkoutPrefix: String = ".checkout-"

    var directory: String
    /// The ID in the extended attribute that marks the directory as a volume's, or nil if there is no such attribute. The ID
    /// identifies the directory after a rename.
    var markerID: UInt64?
    /// A lower bound on the time when a program last used the directory, in nanoseconds since 1970.
    var usedAt: Int
    /// The files' states by relative path, or nil if the directory has too many files to compare.
    var entries: [String: FileFingerprint]?
    /// The files that the user had already edited when the directory was scanned. Their state before the edit is unknown.
    var edited: Set<String> = []
    /// For each file, when an edit was last delivered from this directory to the volume's home host, in nanoseconds since 1970.
    var deliveries: [String: Int] = [:]
    /// The files for which the user has chosen the service's version over the local one. mesh normally doesn't compare such a
    /// file again until it has sent a later edit of the file to the host that stores the volume.
    var discarded: Set<String> = []

    private static func originalDirectoryListingPath(for volume: String, paths: MeshPaths) -> String {
        "\(paths.originsDirectory)/\(volume)"
    }

    /// Returns the path of the listing file for a checkout: a directory that never held the volume's data. This file is hidden,
    /// and lies next to the listing file of the volume's original directory.
    private static func listingPath(for volume: String, checkout directory: String, _ paths: MeshPaths)
        -> String
    {
        let hash: String = BLAKE2b.hash(Array("\(volume):\(directory)".utf8), count: 16).hex
        return
            "\(FilePath.directory(of: originalDirectoryListingPath(for: volume, paths: paths)))/\(checkoutPrefix)\(hash)"
    }

    private static func read(_ file: String) -> BindMountListing? {
        FileBytes.read(file, limit: fileBytesMaximum).flatMap { try? BindMountListing(canonical: $0) }
    }

    static func loadSavedListing(for volume: String, paths: MeshPaths) -> BindMountListing? {
        read(originalDirectoryListingPath(for: volume, paths: paths))
    }

    static func loadCheckoutListing(for bind: BindMountWithDataElsewhere, _ paths: MeshPaths)
        -> BindMountListing?
    {
        read(listingPath(for: bind.volume, checkout: bind.directory, paths))
    }

    /// Returns the stored listings of all volumes, with the volumes' names.
    static func loadAllSavedListings(paths: MeshPaths) -> [(volume: String, listing: BindMountListing)] {
        FileBytes.entryNames(inDirectory: paths.originsDirectory).flatMap { namespace in
            FileBytes.entryNames(inDirectory: originalDirectoryListingPath(for: namespace, paths: paths))
                .filter {
                    !$0.hasPrefix(".")
                }.map {
                    "\(namespace)/\($0)"
                }
        }.compactMap { volume in loadSavedListing(for: volume, paths: paths).map { (volume, $0) } }
    }

    static func remove(for volume: String, _ paths: MeshPaths) {
        if unlink(originalDirectoryListingPath(for: volume, paths: paths)) == 0 {
            _ = DurableFileOperations.syncDirectoryEntry(
                originalDirectoryListingPath(for: volume, paths: paths))
        }
    }

    /// Saves this file listing as the listing of the directory in which the volume's data started. Errors are ignored, because
    /// the listing can normally be rebuilt.
    func saveIgnoringErrors(for volume: String, _ paths: MeshPaths) {
        try? save(for: volume, isCheckout: false, paths: paths)
    }

    func save(for volume: String, isCheckout: Bool, paths: MeshPaths) throws {
        let file: String =
            isCheckout
            ? BindMountListing.listingPath(for: volume, checkout: directory, paths)
            : BindMountListing.originalDirectoryListingPath(for: volume, paths: paths)
        let parent: String = FilePath.directory(of: file)
        try PrivateDirectory.createWithParents(parent, inStateDirectoryOf: paths)
        // Delete the listings of checkouts that no longer exist, because deployment tools create a checkout per release and
        // remove old ones.
        for name in FileBytes.entryNames(inDirectory: parent)
        where isCheckout && FileStatus(file) == nil && name.hasPrefix(BindMountListing.checkoutPrefix) {
            guard let other = BindMountListing.read("\(parent)/\(name)"), FileStatus(other.directory) == nil
            else {
                continue
            }
            unlink("\(parent)/\(name)")
        }
        try FileBytes.replace(file, with: encoded(), draft: "\(parent)/.\(getpid())")
    }

    func encoded() -> [UInt8] {
        CBOR.array([
            .text(directory), markerID.map { .unsigned($0) } ?? .null, .unsigned(UInt64(clamping: usedAt)),
            .texts(edited.sorted()), entries.map { .textKeyedMap($0) { $0.cbor } } ?? .null,
            .textKeyedMap(deliveries) { .unsigned(UInt64(clamping: $0)) }, .texts(discarded.sorted()),
        ]).encoded()
    }
}

extension BindMountListing {
    init(canonical bytes: [UInt8]) throws(CBORError) {
        let fields = try CBORFields(array: CBOR(canonical: bytes), of: "file listing", atLeast: 5)
        try self.init(
            directory: fields.text(0), markerID: try? fields.unsigned(1),
            usedAt: Int(clamping: fields.unsigned(2)))
        edited = Set(try fields.texts(3))
        entries = try? fields.textKeyedMap(4, "files") { try? FileFingerprint($0) }
        deliveries =
            (try? fields.textKeyedMap(5, "deliveries") { $0.asUnsigned.map(Int.init(clamping:)) }) ?? [:]
        discarded = Set((try? fields.texts(6)) ?? [])
    }

    /// Loads the saved list of the files in the bind mount's directory, or scans the directory if no list is saved. Returns nil
    /// if the directory isn't known to have ever held the volume's data. If no list is saved, also returns nil unless it is known
    /// when a program last wrote to the directory.
    init?(of bind: BindMountWithDataElsewhere, _ paths: MeshPaths) {
        let id: UInt64? = VolumeMarkerAttribute.readVolumeMarker(at: bind.directory)?.id
        if let stored = BindMountListing.loadSavedListing(for: bind.volume, paths: paths) {
            guard stored.directory == bind.directory || id != nil && id == stored.markerID else { return nil }
            self = stored
            directory = bind.directory
            return
        }
        guard let (usedAt, leftAt) = BindMountListing.lastProgramWriteTimeBounds(of: bind, paths: paths)
        else { return nil }
        self.init(
            directory: bind.directory, markerID: id, usedAt: usedAt,
            entries: FileFingerprint.scanTree(in: bind.directory, known: [:]))
        edited = Set(
            (entries ?? [:]).filter { $0.value.kind != .directory && $0.value.modified > leftAt }.keys)
    }

    /// Returns bounds on the time when a program last wrote to the directory, or nil if that time is unknown. The time matters
    /// because mistaking a program's write for a user's edit would damage the data.
    private static func lastProgramWriteTimeBounds(of bind: BindMountWithDataElsewhere, paths: MeshPaths) -> (
        earliest: Int, latest: Int
    )? {
        let second: Int = 1_000_000_000
        func changeTimeNanoseconds(_ path: String) -> Int? {
            var status = stat()
            return lstat(path, &status) == 0 ? status.st_ctim.tv_sec * second + status.st_ctim.tv_nsec : nil
        }
        guard ManagedVolume(bind.volume, in: paths).linkTarget == bind.directory else {
            // The volume's symlink to this directory was renamed to `NAME@…` when the directory went out of use. Use the time of
            // that rename, because earlier releases recorded no other time.
            let links: [ManagedVolume] = ManagedVolume.all(in: paths).filter {
                $0.qualifiedName.hasPrefix(bind.volume + "@") && $0.linkTarget == bind.directory
            }
            return links.compactMap { changeTimeNanoseconds($0.directory) }.max().map { ($0, $0) }
        }
        guard VolumeWriterProcesses(of: [bind.volume], in: paths).launches.isEmpty,
            let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            let view = try? hosts.fetchDomainVolumeView(),
            let own = view.status(of: view.list.host), let noted = own.details.volumeTimes[bind.volume]
        else { return nil }
        let used: Int = Int(clamping: noted) * second
        // The upper bound is at least the runner's start time. A program that died with its host has no recorded exit time, but
        // must have exited before the runner restarted.
        return (used, max(used + second, Int(clamping: own.begun) * 1_000_000))
    }
}

extension BindMountWithDataElsewhere {
    /// Saves a list of the files in each bind-mounted directory on this host that holds data of the group's services. Call this
    /// while the data moves to another host, after the group's programs have exited.
    package static func saveDirectoryListingsDuringMove(of group: VolumeGroup, paths: MeshPaths) {
        for bind in bindMountsOriginatingOnThisHost(of: group, paths: paths)
        where ManagedVolume(bind.volume, in: paths).linkTarget == bind.directory {
            BindMountListing.remove(for: bind.volume, paths)
            BindMountListing(
                directory: bind.directory,
                markerID: VolumeMarkerAttribute.readVolumeMarker(at: bind.directory)?.id,
                usedAt: 0,
                entries: FileFingerprint.scanTree(in: bind.directory, known: [:])
            ).saveIgnoringErrors(for: bind.volume, paths)
        }
    }

    /// Returns the group's bind mounts that originated on this host.
    static func bindMountsOriginatingOnThisHost(of group: VolumeGroup, paths: MeshPaths)
        -> [BindMountWithDataElsewhere]
    {
        let own: String? = ImageServerWorkload.localHostName(paths)
        var binds: [String: BindMountWithDataElsewhere] = [:]
        for spec in group.members.map(\.spec) {
            for mount in spec.mounts where mount.role == .data && mount.origin?.host == own {
                let volume: String = spec.qualifiedName(ofVolume: mount.volume)
                binds[volume] = mount.origin.map {
                    BindMountWithDataElsewhere(
                        volume: volume, directory: $0.path, home: group.home, workload: spec.workload)
                }
            }
        }
        return binds.values.sorted { $0.volume < $1.volume }
    }
}

extension PastVolumeUseEvidence {
    /// Returns the volume markers of `path` and of its parent directories. A marker is an extended attribute that identifies a
    /// volume's directory.
    package static func volumeMarkers(along path: String, _ paths: MeshPaths) -> [PastVolumeUseEvidence] {
        var marks: [PastVolumeUseEvidence] = []
        var directory: String = FilePath.resolvingSymlinks(path)
        var listings: [(volume: String, listing: BindMountListing)]?
        while directory.count > 1 {
            defer { directory = FilePath.directory(of: directory) }
            let marker: VolumeIdentityMarker? = VolumeMarkerAttribute.readVolumeMarker(at: directory)
            // A volume that is a single file has no marker attribute, so such a volume is identified by its path alone.
            guard marker != nil || FileStatus(directory)?.isDirectory == false else { continue }
            listings = listings ?? BindMountListing.loadAllSavedListings(paths: paths)
            let former: String? = listings?.first { _, listing in
                marker == nil
                    ? FilePath.resolvingSymlinks(listing.directory) == directory
                    : listing.markerID == marker?.id
            }?.volume
            marks.append(PastVolumeUseEvidence(directory: directory, marker: marker, formerVolume: former))
        }
        return marks
    }
}
