// Assigns each mount of a project a role, which says how mesh treats the mount's files. If in doubt, a mount is treated as data.
//
// Theory of operation
//
//   A mount normally gets the role of the first category that it matches: mounts that the project file lists under `scratch:`,
//   `shared:` or `local:`; read-only files; system paths of the host; the project's read-only directories; other read-only bind
//   mounts; per-instance mounts; bind mounts that can't leave their host; data.
//
//   If bind mounts with data are nested, they form one volume, rooted at the outermost mount. `BindVolumeNaming` names that volume.

import Identity
import Primitives
import Workloads

package struct MountRoleAssigner {
    package enum FileKind {
        case missing
        case file
        case directory
        /// A socket, a device or a pipe.
        case special
    }

    package struct Service {
        @Boxed package private(set) var spec: WorkloadSpec
        @Boxed package private(set) var configuration: WorkloadConfiguration
        /// The paths of each image's `VOLUME` instructions, by image name. An image that this host lacks has no entry.
        package var declared: [String: [String]] = [:]
        /// The names of the volumes that mesh generates for the service.
        package var generated: Set<String> = []

        package init(spec: WorkloadSpec, configuration: WorkloadConfiguration) {
            self.spec = spec
            self.configuration = configuration
        }
    }

    package struct HostAndDeploymentFacts {
        package var stateDirectory = ""
        /// The name of the host that runs `mesh apply`, or empty if it isn't in a domain.
        package var host: String = ""
        /// The volumes that exist on any host, as `NAMESPACE/NAME`.
        package var storedVolumes: Set<String> = []
        /// Given the volume that backs a bind mount, returns the mount's directory as known to this host. For a deployed mount,
        /// that is the data's original directory, even if the volume has moved.
        package var bindDirectory: (_ title: String) -> String? = { _ in nil }
        /// Maps each of the project's services to the project directory that this host last recorded for it, normally during
        /// `mesh apply`.
        package var serviceDirectories: [String: String] = [:]
        /// The specs of the currently deployed workloads of all projects, plus those that the same `mesh apply` has already classified.
        package var standing: [WorkloadSpec] = []
        /// The hosts that run each currently deployed workload.
        package var running: [WorkloadName: Set<String>] = [:]
        /// Whether all hosts support moving the data of every kind of mount to another host. False while any host runs a release
        /// that moves only named volumes, and when `LegacyServiceHostPinning` pins services to their hosts.
        package var movesAll = true
        package var kind: (String) -> FileKind = { _ in .directory }
        /// Returns the reason why a directory's files can't be distributed to other hosts, or nil if they can.
        package var obstacleToTravel: (String) -> String? = { _ in nil }
        /// The writable bind mounts on this host. This value also resolves the host's symbolic links. The mounts of the deployed
        /// workloads are present from the start, and the mounts of the services being applied are added later.
        package var binds = WritableBindMounts()

        package init() {}

        func resolvingSymlinks(_ path: String) -> String { binds.resolvingSymlinks(path) }
    }

    /// The mounts of each service, in the order of the services.
    package private(set) var mounts: [[Mount]]
    /// Maps a mount's path to the reason why mesh doesn't move or distribute the mount's files. Only some mounts have an entry,
    /// and only if the project file specified no role for them.
    package private(set) var reasons: [String: String] = [:]
    /// An existing bind mount that lies inside a new bind mount becomes part of the new one. Maps the volume of each such inner
    /// mount to the new mount's path.
    package private(set) var absorbed: [String: String] = [:]

    private let services: [Service]
    private let surroundings: HostAndDeploymentFacts
    /// The project's existing bind mounts that hold data. Keyed by the directory in which a service is defined.
    private var standingRoots: [String: BindMountRoots] = [:]
    /// The host paths to which the project's deployed services write directly. Each path is listed with the hosts that run the
    /// writing service.
    private lazy var writtenPaths: [(path: String, hosts: Set<String>)] = findWrittenPaths()

    /// - Parameter services: the services of one namespace.
    package init(_ services: [Service], _ surroundings: HostAndDeploymentFacts) throws(ConfigurationError) {
        self.services = services
        self.surroundings = surroundings
        mounts = services.map(MountRoleAssigner.mounts)
        for service in services {
            surroundings.binds.addWritableMounts(of: service.configuration, spec: service.spec)
        }
        for case let path? in mounts.joined().map(\.path) {
            try surroundings.binds.requireNoSymlinkEscape(of: path)
        }
        for directory in Set(services.map(\.spec.directory)) {
            let roots: [Root] = BindVolumeNaming(services, surroundings).existingBindRoots(
                inCheckout: directory)
            standingRoots[directory] = BindMountRoots(roots, surroundings.binds)
        }
        let marks: [ExplicitRole] = try collectUserDeclaredRoles()
        for (index, service) in services.enumerated() {
            for (number, mount) in mounts[index].enumerated() {
                mounts[index][number].role = role(of: mount, in: service, marks)
            }
        }
        try assignVolumesToBindMounts(explicitRoles: marks)
        assignNamesToImageDeclaredVolumes()
        markDirectoriesForDistribution()
        setSubpathsOfNestedBindMounts()
    }

    /// Sets `subpath` on each bind mount that lies inside a writable bind mount. The launcher then keeps the inner mount within
    /// the outer one, even if a workload later creates a symbolic link in the path. Data mounts are already confined to their
    /// volume.
    private mutating func setSubpathsOfNestedBindMounts() {
        for index in mounts.indices {
            for (number, mount) in mounts[index].enumerated()
            where !mount.isBackedByImplicitVolume && mount.role != .project {
                guard let path = mount.path, let passage = surroundings.binds.splitAtWritableMount(path),
                    path.hasSuffix(passage.subpath)
                else { continue }
                mounts[index][number].subpath = passage.subpath
            }
        }
    }

    /// Marks the project's read-only directories for distribution to other hosts, unless there is an obstacle, for example that
    /// something writes into them.
    private mutating func markDirectoriesForDistribution() {
        guard surroundings.movesAll else { return }
        let written: [String] =
            mounts.joined().filter { !$0.isReadOnly && $0.role != .host }.compactMap(\.path)
            + surroundings.standing.filter {
                $0.workload.namespace != services.first?.spec.workload.namespace
            }
            .flatMap(\.mounts).compactMap(\.origin?.path).filter { !$0.isEmpty }
            + [surroundings.stateDirectory].filter { !$0.isEmpty }
        for (index, service) in services.enumerated() where service.spec.directory != "/" {
            for (number, mount) in mounts[index].enumerated() where mount.role == .host && mount.isReadOnly {
                guard let path = mount.path, path.isWithin(path: service.spec.directory),
                    [.directory, .missing].contains(surroundings.kind(path)),
                    !MountRoleAssigner.isSystemPath(path, isReadOnly: true, isInProject: true)
                else { continue }
                let real: String = surroundings.resolvingSymlinks(path)
                let isWritten: Bool = written.contains {
                    surroundings.resolvingSymlinks($0).overlaps(path: real)
                }
                guard let reason = isWritten ? "programs write to it" : surroundings.obstacleToTravel(path)
                else {
                    mounts[index][number].role = .project
                    continue
                }
                reasons[path] = reasons[path] ?? reason
            }
        }
    }

    private static func mounts(of service: Service) -> [Mount] {
        service.configuration.programImages.flatMap { program, image -> [Mount] in
            let own: [Mount] = image.volumes.compactMap { volume in
                let source: Mount.Source
                switch volume.source {
                case .memory: return nil
                case .named(let name): source = .named(name)
                case .path(let path): source = .path(absolutePath(path, in: service.spec.directory))
                }
                if case .named(let name) = source, service.generated.contains(name) { return nil }
                return Mount(source, at: volume.target, isReadOnly: volume.isReadOnly, program: program)
            }
            let uncovered = Set(service.declared[image.name] ?? []).subtracting(image.volumes.map(\.target))
            return own + uncovered.sorted().map { Mount(.image, at: $0, program: program) }
        }
    }

    package static func absolutePath(_ path: String, in directory: String) -> String {
        var parts: [Substring] = []
        for part in (path.hasPrefix("/") ? path : "\(directory)/\(path)").split(separator: "/")
        where part != "." {
            if part == ".." { _ = parts.popLast() } else { parts.append(part) }
        }
        return "/" + parts.joined(separator: "/")
    }

    package static func relativePath(_ path: String, to directory: String) -> String {
        let (parts, base): ([Substring], [Substring]) = (
            path.split(separator: "/"), directory.split(separator: "/")
        )
        let shared: Int = zip(parts, base).prefix { $0 == $1 }.count
        return (base.dropFirst(shared).map { _ in ".." } + parts.dropFirst(shared)).joined(separator: "/")
    }

    // MARK: Explicit roles from `scratch:`, `shared:` and `local:`

    private struct ExplicitRole {
        let workload: WorkloadName
        let mount: Mount
        let role: Mount.StorageRole

        /// Returns whether this user-declared role also applies to the mount `other`. A role declared for a mount source applies
        /// in all services that mount the source or one of its subdirectories.
        func covers(_ other: Mount, of name: WorkloadName) -> Bool {
            if let path = mount.path { return other.path?.isWithin(path: path) == true }
            return other.source == mount.source
                && (mount.isNamed
                    || name == workload && other.target == mount.target && other.program == mount.program)
        }
    }

    private func collectUserDeclaredRoles() throws(ConfigurationError) -> [ExplicitRole] {
        var marks: [ExplicitRole] = []
        for (service, own) in zip(services, mounts) {
            let name: WorkloadName = service.spec.workload
            for (text, role) in service.spec.placement.data.exceptions.entries {
                let sources: [Mount.Source] = [
                    .named(text), .path(MountRoleAssigner.absolutePath(text, in: service.spec.directory)),
                ]
                let targeted: [Mount] = own.filter { $0.target == text }
                let found: [Mount] = targeted.isEmpty ? own.filter { sources.contains($0.source) } : targeted
                guard
                    !found.isEmpty
                        || service.configuration.images.contains(where: { service.declared[$0.name] == nil })
                else {
                    throw ConfigurationError(
                        "\(name): \(role.rawValue): nothing is mounted at \(text)",
                        fix: own.isEmpty
                            ? "remove the entry" : "use one of \(own.map(\.target).joined(separator: ", "))")
                }
                marks += found.map { ExplicitRole(workload: name, mount: $0, role: role) }
            }
        }
        for mark in marks {
            guard
                let other = marks.first(where: {
                    $0.role != mark.role && $0.mount.source == mark.mount.source
                        && $0.covers(mark.mount, of: mark.workload)
                })
            else { continue }
            throw ConfigurationError(
                "\(mark.mount.displayName) is both \(mark.role.rawValue) and \(other.role.rawValue)",
                fix: "remove one of the two entries")
        }
        return marks
    }

    // MARK: Roles

    private mutating func role(of mount: Mount, in service: Service, _ marks: [ExplicitRole])
        -> Mount.StorageRole
    {
        let covering: [ExplicitRole] = marks.filter { $0.covers(mount, of: service.spec.workload) }
        if let mark = covering.max(by: { ($0.mount.path?.count ?? 0) < ($1.mount.path?.count ?? 0) }) {
            return mark.role
        }
        let placement: PlacementSettings = service.spec.placement
        let isGlobal: Bool = placement.count == .eachHost
        guard let path = mount.path else {
            if case .number(let count) = placement.count, mount.source == .image,
                count > 1 || placement.range != nil
            {
                return .instance
            }
            return isGlobal ? .instance : .data
        }
        let kind: FileKind = surroundings.kind(path)
        let isInProject: Bool = service.spec.directory != "/" && path.isWithin(path: service.spec.directory)
        if kind == .special
            || MountRoleAssigner.isSystemPath(path, isReadOnly: mount.isReadOnly, isInProject: isInProject)
        {
            return mount.isReadOnly && kind == .file ? .carried : .host
        }
        if mount.isReadOnly { return kind == .file ? .carried : .host }
        if isGlobal { return .instance }
        if let reason = reasonToStayLocal(path, service) {
            reasons[path] = reason
            return .local
        }
        return .data
    }

    private static let hostTrees: [String] = [
        "/proc", "/sys", "/dev", "/run", "/var/run", "/lib/modules", "/usr/src", "/var/lib/docker",
        "/tmp/.X11-unix",
    ]
    private static let hostPaths: Set<String> = [
        "/", "/etc", "/tmp", "/var/log", "/etc/localtime", "/etc/timezone",
    ]

    /// Returns whether `path` is a system path of the host, which holds no service data. Excludes /run/media, where removable
    /// disks appear.
    package static func isSystemPath(_ path: String, isReadOnly: Bool, isInProject: Bool = false) -> Bool {
        if hostPaths.contains(path) || path.hasSuffix(".sock") { return true }
        guard !isInProject, !path.hasPrefix("/run/media/") else { return false }
        return (hostTrees + (isReadOnly ? ["/var/log"] : [])).contains(where: path.isWithin(path:))
    }

    private func reasonToStayLocal(_ path: String, _ service: Service) -> String? {
        let real: String = surroundings.resolvingSymlinks(path)
        if surroundings.resolvingSymlinks(service.spec.source).isWithin(path: real) {
            return "it contains the project file"
        }
        if real.overlaps(path: surroundings.resolvingSymlinks(surroundings.stateDirectory)) {
            return "it contains mesh's own files"
        }
        guard outermostExistingBindRoot(containing: path, in: service) == nil else { return nil }
        let other: WorkloadSpec? = surroundings.standing.first { spec in
            spec.workload.namespace != service.spec.workload.namespace
                && spec.mounts.contains {
                    $0.role == .data
                        && $0.origin.map { surroundings.resolvingSymlinks($0.path).overlaps(path: real) }
                            == true
                }
        }
        return other.map { "it overlaps the data of \($0.workload)" }
    }

    // MARK: Binds

    private typealias Root = BindMountRoots.RootDirectory

    /// Returns the default name of the volume for a project's new bind mount.
    package static func volumeName(ofBind path: String, in directory: String) -> String {
        BindVolumeNaming.defaultVolumeName(of: path, in: directory)
    }

    /// Returns a data bind mount's directory in the given checkout of its project, or nil if the mount is outside the project.
    package static func bindMountDirectory(of mount: Mount, inCheckout checkout: String) -> String? {
        BindVolumeNaming.sourceDirectory(of: mount, inCheckout: checkout)
    }

    private func outermostExistingBindRoot(containing path: String, in service: Service) -> Root? {
        standingRoots[service.spec.directory]?.rootDirectories(containing: path).min {
            $0.path.count < $1.path.count
        }
    }

    private mutating func assignVolumesToBindMounts(explicitRoles marks: [ExplicitRole])
        throws(ConfigurationError)
    {
        var roots: [Root] = []
        for (service, own) in zip(services, mounts) {
            for case let path? in own.filter({ $0.role == .data }).map(\.path) {
                let taken: Set<String> = standingRoots[service.spec.directory]?.volumes ?? []
                roots.append(
                    outermostExistingBindRoot(containing: path, in: service)
                        ?? BindVolumeNaming.newBindRoot(at: path, of: service.spec, takenVolumes: taken))
            }
        }
        let all = BindMountRoots(roots.sorted { $0.volume < $1.volume }, surroundings.binds)
        var used: [String: [Root]] = [:]
        for (index, service) in services.enumerated() {
            for (number, mount) in mounts[index].enumerated() {
                guard let path = mount.path else { continue }
                if mount.role == .local {
                    mounts[index][number].origin = Mount.OriginalDataLocation(host: "", path: path)
                }
                guard let root = all.rootDirectories(containing: path).first,
                    service.spec.placement.count != .eachHost,
                    mount.role != .local
                        || marks.contains(where: { $0.covers(mount, of: service.spec.workload) })
                else { continue }
                guard [.data, .host, .carried].contains(mount.role) else {
                    throw ConfigurationError(
                        "conflicting mount roles: \(path) is \(mount.role.rawValue), "
                            + "but is inside \(root.path), which is data",
                        fix: "give both the same role, or move one out of the other")
                }
                used[service.spec.directory, default: []].append(root)
                let isStanding: Bool =
                    standingRoots[service.spec.directory]?.volumes.contains(root.volume) == true
                mounts[index][number] = resolveDataBindMount(mount, root: root, isExistingRoot: isStanding)
            }
        }
        for (directory, roots) in used {
            let outer = BindMountRoots(roots, surroundings.binds)
            for inner in standingRoots[directory]?.roots ?? [] {
                for root in outer.rootDirectories(containing: inner.path) where root.volume != inner.volume {
                    absorbed[inner.volume] = root.path
                }
            }
        }
        for index in mounts.indices {
            for number in mounts[index].indices
            where mounts[index][number].role == .local && mounts[index][number].origin == nil {
                mounts[index][number].origin = Mount.OriginalDataLocation(host: "", path: "")
            }
        }
    }

    private mutating func resolveDataBindMount(_ declared: Mount, root: Root, isExistingRoot isStanding: Bool)
        -> Mount
    {
        var mount: Mount = declared
        let path: String = declared.path ?? ""
        if !isStanding, hostsWritingDirectly(toDirectory: root.path).count > 1 {
            reasons[path] = "instances on several hosts write to it already"
            mount.role = .shared
            return mount
        }
        mount.origin = Mount.OriginalDataLocation(host: "", path: root.path)
        mount.role = isStanding || surroundings.movesAll ? .data : .pinned
        guard mount.role == .data else { return mount }
        mount.volume = root.volume
        mount.subpath = String(
            surroundings.resolvingSymlinks(path).dropFirst(surroundings.resolvingSymlinks(root.path).count))
        return mount
    }

    /// Returns the hosts on which the project's deployed services write directly to the host directory `root`, or to a path inside it.
    private mutating func hostsWritingDirectly(toDirectory root: String) -> Set<String> {
        Set(writtenPaths.filter { $0.path.isWithin(path: root) }.flatMap(\.hosts))
    }

    private func findWrittenPaths() -> [(path: String, hosts: Set<String>)] {
        let namespace: String? = services.first?.spec.workload.namespace
        var found: [(path: String, hosts: Set<String>)] = []
        for spec in surroundings.standing
        where spec.workload.namespace == namespace && spec.placement.count != .eachHost {
            guard let hosts = surroundings.running[spec.workload] else { continue }
            for volume in spec.configurationWithoutPeers?.images.flatMap(\.volumes) ?? []
            where !volume.isReadOnly {
                guard case .path(let path) = volume.source, spec.requiresHostPath(path) else {
                    continue
                }
                found.append((MountRoleAssigner.absolutePath(path, in: spec.directory), hosts))
            }
        }
        return found
    }

    // MARK: Image-declared volumes

    private mutating func assignNamesToImageDeclaredVolumes() {
        let named = Set(services.flatMap { $0.configuration.namedVolumes() })
        for (index, service) in services.enumerated() {
            let name: WorkloadName = service.spec.workload
            let standing: [Mount] = surroundings.standing.first { $0.workload == name }?.mounts ?? []
            for (number, mount) in mounts[index].enumerated()
            where mount.source == .image && mount.role == .data {
                let former: Mount? = standing.first {
                    $0.isBackedByImplicitVolume && $0.source == .image && $0.target == mount.target
                        && $0.program == mount.program
                }
                guard former != nil || surroundings.movesAll else {
                    mounts[index][number].role = .pinned
                    mounts[index][number].origin = Mount.OriginalDataLocation(host: "", path: "")
                    continue
                }
                let owner: WorkloadName =
                    (try? WorkloadName(namespace: name.namespace, name: mount.program)) ?? name
                let usual: String = ComposeWorkload.ImageVolume(owner: owner, target: mount.target).name
                let isTaken: Bool =
                    usual.utf8.count > 100 || named.contains(service.spec.qualifiedName(ofVolume: usual))
                    || mounts.joined().contains { $0.volume == usual }
                let hash: String = SHA256.hash(Array("\(name) \(mount.program) \(mount.target)".utf8)).prefix(
                    4
                ).hex
                mounts[index][number].volume =
                    former?.volume ?? (isTaken ? "\(usual.prefix(100)).\(hash)" : usual)
            }
        }
    }
}
