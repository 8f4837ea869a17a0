// Names the volumes that hold the data of bind mounts.
//
// For a mount inside the project, the name is derived from the path relative to the project, so every checkout yields the same
// name. Services of one project may be defined in different directories, each with its own `./data`, which would yield the same
// name too. The volume of the later mount then gets its service's name as a suffix.

import Identity
import Primitives
import Workloads

struct BindVolumeNaming {
    typealias Root = BindMountRoots.RootDirectory

    /// A bind mount of a deployed service, whose contents mesh treats as the service's data (the role `data`).
    private struct DeployedBindMount {
        let spec: WorkloadSpec
        let origin: Mount.OriginalDataLocation?
        let root: Root
        /// The path relative to the project, or nil if the mount is outside the project.
        let key: String?
    }

    private let services: [MountRoleAssigner.Service]
    private let surroundings: MountRoleAssigner.HostAndDeploymentFacts

    /// - Parameter services: the applied services of one namespace.
    init(_ services: [MountRoleAssigner.Service], _ surroundings: MountRoleAssigner.HostAndDeploymentFacts) {
        self.services = services
        self.surroundings = surroundings
    }

    static func defaultVolumeName(of path: String, in directory: String) -> String {
        volumeName(forCheckoutIndependentPath: checkoutIndependentPath(of: path, in: directory))
    }

    /// Returns the mount's directory within `checkout`, or nil if the mount's path is outside the project.
    static func sourceDirectory(of mount: Mount, inCheckout checkout: String) -> String? {
        mount.path.flatMap {
            checkoutIndependentPath(
                of: Root(volume: mount.volume, path: String($0.dropLast(mount.subpath.count))))
        }
        .map { MountRoleAssigner.absolutePath($0, in: checkout) }
    }

    /// Chooses the volume for a new bind mount.
    ///
    /// - Parameter taken: the volumes that the project already uses for other directories.
    static func newBindRoot(at path: String, of spec: WorkloadSpec, takenVolumes taken: Set<String>) -> Root {
        let usual: String = defaultVolumeName(of: path, in: spec.directory)
        return Root(
            volume: taken.contains(usual) ? volumeNameWithServiceSuffix(of: path, spec) : usual, path: path)
    }

    /// Returns the project's existing bind mounts that hold service data. A mount is normally listed with the path that it would
    /// have if the project were checked out at `directory`, and also with its original path.
    func existingBindRoots(inCheckout directory: String) -> [Root] {
        let applied = Set(services.map(\.spec.workload))
        let binds: [DeployedBindMount] = deployedBindMounts()
        func isOwn(_ bind: DeployedBindMount) -> Bool {
            applied.contains(bind.spec.workload)
                || surroundings.resolvingSymlinks(bind.spec.directory)
                    == surroundings.resolvingSymlinks(directory)
        }
        func inCheckout(_ bind: DeployedBindMount) -> Root? {
            bind.key.map {
                Root(volume: bind.root.volume, path: MountRoleAssigner.absolutePath($0, in: directory))
            }
        }
        let ordered: [Root] = binds.filter(isOwn).compactMap(inCheckout)
        let orderedPaths = Set(ordered.map(\.path))
        let own: [Root] =
            ordered
            + storedBindRootsWithServiceSuffix(in: directory).filter { !orderedPaths.contains($0.path) }
        let ownPaths = Set(own.map(\.path))
        // Also include the bind mounts of services that were deployed from another checkout of the project. A service that was
        // renamed then keeps its data.
        let inherited: [Root] = binds.filter { !isOwn($0) }.compactMap { bind in
            inCheckout(bind).flatMap {
                ownPaths.contains($0.path) || refersToDifferentData(bind, than: $0.path) ? nil : $0
            }
        }
        // Also list each deployed bind mount under its original absolute path, because an absolute path refers to the same data
        // in every checkout of the project.
        return own + inherited + binds.map(\.root) + storedBindRootsOfOtherDirectories(excluding: directory)
    }

    /// Returns the stored bind mount volumes of services that are defined outside `directory`, for the relative paths that
    /// services in `directory` also mount. These volumes keep their data after `mesh down`.
    private func storedBindRootsOfOtherDirectories(excluding directory: String) -> [Root] {
        let own = Set(
            services.compactMap { surroundings.serviceDirectories[$0.spec.workload.name] } + [directory])
        return Set(surroundings.serviceDirectories.values).subtracting(own).sorted().flatMap { other in
            bindMountPaths(ofServicesDefinedIn: directory).compactMap { spec, path -> Root? in
                let theirs: String = MountRoleAssigner.absolutePath(
                    BindVolumeNaming.checkoutIndependentPath(of: path, in: directory), in: other)
                let name: String = BindVolumeNaming.defaultVolumeName(of: path, in: directory)
                let title: String = spec.qualifiedName(ofVolume: name)
                guard theirs != path, surroundings.storedVolumes.contains(title),
                    surroundings.kind(theirs) != .missing, surroundings.bindDirectory(title) == theirs
                else { return nil }
                return Root(volume: name, path: theirs)
            }
        }
    }

    /// Returns the bind mount paths of the services defined in `directory`.
    private func bindMountPaths(ofServicesDefinedIn directory: String) -> [(spec: WorkloadSpec, path: String)]
    {
        services.filter { $0.spec.directory == directory }.flatMap { service in
            service.configuration.images.flatMap(\.volumes).compactMap { volume in
                guard case .path(let given) = volume.source else { return nil }
                return (service.spec, MountRoleAssigner.absolutePath(given, in: directory))
            }
        }
    }

    private func deployedBindMounts() -> [DeployedBindMount] {
        let namespace: String? = services.first?.spec.workload.namespace
        return surroundings.standing.filter { $0.workload.namespace == namespace }.flatMap { spec in
            spec.mounts.compactMap { mount -> DeployedBindMount? in
                guard mount.role == .data, let path = mount.path, path.hasSuffix(mount.subpath) else {
                    return nil
                }
                let root = Root(volume: mount.volume, path: String(path.dropLast(mount.subpath.count)))
                return DeployedBindMount(
                    spec: spec, origin: mount.origin, root: root,
                    key: BindVolumeNaming.checkoutIndependentPath(of: root))
            }
        }
    }

    /// For the services being applied, returns the stored bind mount volumes whose names end in a service's name. Finds the
    /// volumes even if the services are no longer deployed.
    private func storedBindRootsWithServiceSuffix(in directory: String) -> [Root] {
        bindMountPaths(ofServicesDefinedIn: directory).compactMap { spec, path in
            let expected: String = spec.qualifiedName(
                ofVolume: BindVolumeNaming.volumeNameWithServiceSuffix(of: path, spec))
            let prefix: String =
                spec.qualifiedName(ofVolume: BindVolumeNaming.defaultVolumeName(of: path, in: directory))
                + "-"
            // If the expected volume doesn't exist, accept a volume for the same directory whose name ends in another service's
            // name. The service may have been renamed since its volume was created.
            let title: String? =
                surroundings.storedVolumes.contains(expected)
                ? expected
                : surroundings.storedVolumes.filter {
                    $0.hasPrefix(prefix) && surroundings.bindDirectory($0) == path
                }.min()
            return title.map {
                Root(volume: String($0.dropFirst(spec.workload.namespace.count + 1)), path: path)
            }
        }
    }

    /// Returns whether the deployed mount `bind` holds other data than the directory `path`. True if the mount's volume name has
    /// a service name as a suffix, or if the mount comes from another directory on this host, and that directory and its project
    /// file still exist.
    private func refersToDifferentData(_ bind: DeployedBindMount, than path: String) -> Bool {
        guard bind.key.map(BindVolumeNaming.volumeName) == bind.root.volume else { return true }
        guard let origin = bind.origin, origin.host.isEmpty || origin.host == surroundings.host else {
            return false
        }
        return surroundings.kind(bind.spec.source) == .file && surroundings.kind(origin.path) != .missing
            && surroundings.resolvingSymlinks(origin.path) != surroundings.resolvingSymlinks(path)
    }

    // MARK: Names

    /// Returns a path inside the project as `./…`, which is the same in every checkout. Any other path stays absolute.
    private static func checkoutIndependentPath(of path: String, in directory: String) -> String {
        directory != "/" && path.isWithin(path: directory) ? "." + path.dropFirst(directory.count) : path
    }

    /// Recovers a bind mount's path relative to its project. The deployed path may be from an earlier checkout, so this method
    /// tries each parent directory as the project directory until one yields the volume's name. Returns nil if none does.
    private static func checkoutIndependentPath(of root: Root) -> String? {
        var directory: String = root.path
        while let slash = directory.lastIndex(of: "/"), slash != directory.startIndex {
            directory = String(directory[..<slash])
            let key: String = checkoutIndependentPath(of: root.path, in: directory)
            let usual: String = volumeName(forCheckoutIndependentPath: key)
            if root.volume == usual || root.volume.hasPrefix(usual + "-") { return key }
        }
        return nil
    }

    private static func volumeName(forCheckoutIndependentPath key: String) -> String {
        let last: [Character] = (key.split(separator: "/").last ?? "").prefix(40).map {
            $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "-") ? $0 : "_"
        }
        return "bind-\(String(last))-\(SHA256.hash(Array(key.utf8)).prefix(4).hex)"
    }

    private static func volumeNameWithServiceSuffix(of path: String, _ spec: WorkloadSpec) -> String {
        "\(defaultVolumeName(of: path, in: spec.directory))-\(spec.workload.name.prefix(40))"
    }
}
