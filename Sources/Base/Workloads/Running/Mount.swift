// A workload's mount, and the kind of content that it holds (its `StorageRole`). That kind determines where the workload may run,
// and what is copied, moved and backed up.

import Identity
import Primitives

package struct Mount: Hashable, Sendable {
    package enum StorageRole: String, Sendable {
        /// The content is stored on one host at a time. mesh copies it, moves it and backs it up.
        case data
        /// The content is stored on one host, and never leaves that host.
        case local
        /// Like `data`, but the content stays on its current host until all hosts run a release that can move such mounts.
        case pinned
        /// All hosts see the same files at this path, so the workload can run wherever the path exists.
        case shared
        /// The content may start empty on any host.
        case scratch
        /// Each instance has its own content.
        case instance
        /// The mount's content is separate on each host.
        case host
        /// A read-only file. In a domain, the file's content is embedded in the stored deployment of the workload, if it fits.
        case carried
        /// A read-only directory of the compose project. Hosts receive the directory as an archive that accompanies the deployment.
        case project
    }

    package enum Source: Hashable, Sendable {
        case named(String)
        /// An absolute path on the host where the workload was applied.
        case path(String)
        /// A `VOLUME` that the image declares.
        case image
    }

    /// The host and directory from which a bind mount's data originally came.
    package struct OriginalDataLocation: Hashable, Sendable {
        /// The name of the host that the data came from. Empty until a host has been chosen to store the workload's data.
        package var host: String
        package var path: String
        /// Whether `path` may be missing on `host`. If the path is missing, the data starts out in mesh's own directory.
        package var isOptional = false

        package init(host: String, path: String) {
            self.host = host
            self.path = path
        }
    }

    /// The name of the program that uses this mount; empty if the mount belongs to the workload's first image.
    package var program: String
    package var source: Source
    package var target: String
    package var isReadOnly: Bool
    package var role = StorageRole.data
    /// The name of the volume that holds the mount's data. Empty for roles other than data, and if `source` already names the volume.
    package var volume = ""
    /// If `role` is `data`, this is the mounted directory inside `volume`, with a leading slash, or empty for the whole volume.
    /// For other roles, the host path may lie inside a writable bind mount; this is then the part of the path below that mount.
    package var subpath = ""
    /// The host and directory that the mount's data was first taken from. If there is no such directory, this is nil, or has an
    /// empty path if `role` is `local` or `pinned`.
    package var origin: OriginalDataLocation?
    /// An archive of the mounted directory. Set if `role` is `project` and the workload is deployed to the whole domain.
    package var files: ArchivedProjectDirectory?

    package init(_ source: Source, at target: String, isReadOnly: Bool = false, program: String = "") {
        self.program = program
        self.source = source
        self.target = target
        self.isReadOnly = isReadOnly
    }

    package var path: String? { if case .path(let path) = source { path } else { nil } }
    package var isNamed: Bool { if case .named = source { true } else { false } }
    /// Whether the mount's data is stored in a volume that the config doesn't name. The launcher must then be told which volume to use.
    package var isBackedByImplicitVolume: Bool { role == .data && !isNamed }
    /// If this mount's path lies inside a writable bind mount, this is that bind mount's directory on the host. Symbolic links in
    /// the path must not lead out of that directory. Nil if `role` is `data`, because such a mount is confined to its volume.
    package var confiningDirectory: String? {
        guard role != .data, !subpath.isEmpty, let path, path.hasSuffix(subpath) else { return nil }
        return String(path.dropLast(subpath.count))
    }
    /// Whether the mount pins its workload to one host.
    package var pinsWorkloadToHost: Bool { role == .local || role == .pinned }

    /// Whether `role` must be stored with the deployment, because the default would be wrong. By default, a named volume counts
    /// as `data`, and a host path is required to exist.
    package var needsExplicitRole: Bool {
        switch role {
        case .data: !isNamed
        case .local, .pinned, .shared, .scratch: true
        case .project: files != nil
        case .instance, .host, .carried: confiningDirectory != nil
        }
    }

    package var displayName: String {
        switch source {
        case .named(let name): "the volume \(name)"
        case .path(let path): path
        case .image: "its image's volume at \(target)"
        }
    }
}

extension Mount {
    package var item: CBOR {
        let source: CBOR =
            switch source {
            case .named(let name): .array([.unsigned(0), .text(name)])
            case .path(let path): .array([.unsigned(1), .text(path)])
            case .image: .array([.unsigned(2)])
            }
        return .array(
            [
                .text(program), source, .text(target), .bool(isReadOnly), .text(role.rawValue), .text(volume),
                .text(subpath),
                origin.map { .array([.text($0.host), .text($0.path), .bool($0.isOptional)]) } ?? .null,
            ] + (files.map { [$0.item] } ?? []))
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "mount", atLeast: 8)
        let parts = try CBORFields(array: fields[1], of: "mount's source")
        let source: Source =
            switch try parts.unsigned(0) {
            case 0: .named(try parts.text(1))
            case 1: .path(try parts.text(1))
            default: .image
            }
        try self.init(source, at: fields.text(2), isReadOnly: fields.bool(3), program: fields.text(0))
        // Treat an unknown role from a later release as `local`, which keeps the workload on its current host.
        role = StorageRole(rawValue: try fields.text(4)) ?? .local
        volume = try fields.text(5)
        subpath = try fields.text(6)
        // Validate the volume and the subpath, because both become parts of paths.
        try fields.require(
            role != .data || (try? ConfigurationGrammar.parseVolumeName(volume)) == volume, "volume")
        try fields.require(
            subpath.isEmpty || subpath.hasPrefix("/") && !subpath.split(separator: "/").contains(".."),
            "subpath")
        if let item = fields[8] { files = try ArchivedProjectDirectory(item) }
        guard let pair = try? CBORFields(array: fields[7]) else { return }
        origin = try OriginalDataLocation(host: pair.text(0), path: pair.text(1))
        origin?.isOptional = pair.isTrue(2)
    }
}

extension [Mount] {
    /// The environment variable that tells `mesh-launch` which volume or archive to use for each bind mount, and for each volume
    /// that an image declares.
    package static let variableName = "MESH_MOUNTS"

    /// The environment entry for `mesh-launch`, as `NAME=value`; nil if the config already describes all mounts.
    package var environmentEntry: String? {
        let redirected: [Mount] = filter {
            $0.isBackedByImplicitVolume || $0.files != nil || $0.confiningDirectory != nil
        }
        guard !redirected.isEmpty else { return nil }
        return "\(Self.variableName)=\(CBOR.array(redirected.map(\.item)).encoded().hex)"
    }

    package init?(variable value: String) {
        guard let bytes = [UInt8](hex: value), let items = try? CBOR(canonical: bytes).asArray,
            let mounts = try? items.map(Mount.init)
        else { return nil }
        self = mounts
    }
}

extension WorkloadConfiguration {
    /// The config's images, each with the program name that `Mount.program` uses for it.
    package var programImages: [(program: String, image: ImageSettings)] {
        let first: WorkloadProgram? = primaryProgram
        let all: [(program: String, image: ImageSettings)] =
            [("", image)] + programs.map { ($0.name == first?.name ? "" : $0.name, $0.image) }
        return all.filter { !$0.image.name.isEmpty }
    }
}

extension WorkloadSpec {
    /// The volumes that hold users' data, and whose history mesh tracks. mesh also generates volumes from secrets and configs;
    /// such a volume is included only if the workload mounts it as writable.
    package var dataVolumes: [String] {
        let generated: [String] = volumes.filter {
            GeneratedVolumeNaming.isGeneratedName(String($0.dropFirst(workload.namespace.count + 1)))
        }
        let written: [String] = generated.isEmpty ? [] : decodedConfiguration?.writableVolumes ?? []
        return Set(volumes.filter { !generated.contains($0) || written.contains($0) }).sorted()
    }

    /// Returns the mount of this spec that belongs to the same program as `other`, and is mounted at the same path.
    package func mount(withSameTargetAs other: Mount) -> Mount? {
        mounts.first { $0.program == other.program && $0.target == other.target }
    }

    /// Returns whether `path` must exist on a host that runs the workload. Returns false if mesh supplies the directory, as for
    /// data, scratch and archived project mounts.
    package func requiresHostPath(_ path: String) -> Bool {
        !mounts.contains { $0.path == path && ($0.role == .data || $0.role == .scratch || $0.files != nil) }
    }

    /// Specs from earlier releases have no `mounts`. If this spec has none, copies the matching entries from `later`, so that
    /// this spec can find data that has since been moved.
    package mutating func copyMissingMountRoles(fromNewerSpec later: WorkloadSpec) {
        guard mounts.isEmpty, let images = decodedConfiguration?.programImages else { return }
        mounts = later.mounts.filter { mount in
            guard let image = images.first(where: { $0.program == mount.program })?.image else {
                return false
            }
            let volume: Volume? = image.volumes.first { $0.target == mount.target }
            switch (mount.source, volume?.source) {
            case (.image, nil): return true
            case (.path(let whole), .path(let path)?): return whole == path
            default: return false
            }
        }
        volumes += mounts.filter(\.isBackedByImplicitVolume).map { qualifiedName(ofVolume: $0.volume) }.filter
        {
            !volumes.contains($0)
        }
        if !mounts.isEmpty, later.placement.isExclusive { placement.isExclusive = true }
    }
}

extension String {
    /// Returns whether this path equals `other` or is below it.
    package func isWithin(path other: String) -> Bool {
        self == other || hasPrefix(other == "/" ? other : other + "/")
    }

    package func overlaps(path other: String) -> Bool { isWithin(path: other) || other.isWithin(path: self) }
}
