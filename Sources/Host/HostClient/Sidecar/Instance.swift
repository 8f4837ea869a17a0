// Finds the running instances, and resolves names to them.

import Glibc
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

/// A running instance, as described by its directory and its sidecar.
package struct Instance {
    package let directory: String
    /// The answer to `GET /status`, or why there is none.
    package let status: Result<JSON, AdminRequestError>
    /// The locations of mesh's directories. The `number` property needs them to find this instance in the runner's directories.
    package var paths: MeshPaths?

    package init(directory: String, status: Result<JSON, AdminRequestError>, paths: MeshPaths? = nil) {
        self.directory = directory
        self.status = status
        self.paths = paths
    }

    package var socket: String { directory + "/" + MeshPaths.adminSocketName }

    /// The directory's name: the first 16 digits of the instance id.
    package var shortID: String {
        String(
            directory[(directory.lastIndex(of: "/").map(directory.index(after:)) ?? directory.startIndex)...])
    }

    package var report: JSON { (try? status.get()) ?? .null }

    /// The workload's `namespace/name`, read from the config in the directory if the sidecar doesn't respond.
    package var workload: String {
        report["workload"].text ?? configuration?.workload.description ?? "unknown"
    }

    /// The full instance ID, or `shortID` if the sidecar doesn't report it.
    package var id: String { report["instance"].text ?? shortID }

    /// The first eight digits of the ID, for display.
    package var label: String { String(id.prefix(8)) }

    package var configuration: WorkloadConfiguration? {
        let path = directory + "/" + MeshPaths.configurationName
        let bytes = try? FileContent.read(path, atMost: Limits.configurationBytesMaximum * 2)
        return bytes.flatMap { try? WorkloadConfiguration(canonical: $0) }
    }

    /// Whether the program has exited, and the sidecar is delivering its last bytes.
    package var isDraining: Bool { access(directory + "/" + MeshPaths.drainingName, F_OK) == 0 }

    /// The command-line flags that the instance was started with.
    package var flags: LaunchFlags {
        let path = directory + "/" + MeshPaths.flagsName
        let bytes = try? FileContent.read(path, atMost: Limits.configurationBytesMaximum * 2)
        return bytes.flatMap { try? LaunchFlags(canonical: $0) } ?? LaunchFlags()
    }
}

extension Instance {
    /// Returns all running instances, sorted by workload and then by ID. For root, this includes the instances that its launcher
    /// started for other users.
    package static func allRunning(in paths: MeshPaths) throws(CommandError) -> [Instance] {
        let directory = paths.instancesDirectory
        if access(directory, R_OK | X_OK) != 0, errno != ENOENT {
            throw CommandError(
                "cannot read the instances in \(directory): \(errorText(errno))",
                fix: "run this as the user who owns the directory")
        }
        let directories = allInstanceDirectories(in: paths)
        let answers = AdminClient.send(
            directories.map { ($0 + "/" + MeshPaths.adminSocketName, AdminHTTPRequest.get("/status")) })
        var instances: [Instance] = []
        for (directory, answer) in zip(directories, answers) where answer != .failure(.gone) {
            let status = answer.flatMap { answer -> Result<JSON, AdminRequestError> in
                answer.json.map { .success($0) } ?? .failure(.malformed)
            }
            instances.append(Instance(directory: directory, status: status, paths: paths))
        }
        if instances.isEmpty, WorkloadEnvironmentDetector.isInsideWorkload {
            throw CommandError(
                "the mesh is not visible from inside a workload",
                fix: "run mesh on the host")
        }
        return instances.sorted { ($0.workload, $0.shortID) < ($1.workload, $1.shortID) }
    }

    /// Returns the directories of all instances, including those that have exited.
    package static func allInstanceDirectories(in paths: MeshPaths) -> [String] {
        let own = FileBytes.entryNames(inDirectory: paths.instancesDirectory).map {
            paths.instancesDirectory + "/" + $0
        }
        return geteuid() == 0 ? own + otherUsersInstanceDirectories(paths) : own
    }

    /// Returns the directories of instances that were started with `user: NAME`. Symlinks are rejected, because other users
    /// control these directories.
    private static func otherUsersInstanceDirectories(_ paths: MeshPaths) -> [String] {
        let top = paths.runtime + "/user"
        return FileBytes.entryNames(inDirectory: top).flatMap { user -> [String] in
            guard let owner = uid_t(user) else { return [] }
            let instances = "\(top)/\(user)/instances"
            return FileBytes.entryNames(inDirectory: instances).map { instances + "/" + $0 }.filter {
                directory in
                let socket = directory + "/" + MeshPaths.adminSocketName
                return hasFileTypeAndOwner(instances, type: S_IFDIR, owner: owner)
                    && hasFileTypeAndOwner(directory, type: S_IFDIR, owner: owner)
                    && hasFileTypeAndOwner(socket, type: S_IFSOCK, owner: owner)
            }
        }
    }

    private static func hasFileTypeAndOwner(_ path: String, type kind: mode_t, owner: uid_t) -> Bool {
        var status = stat()
        return lstat(path, &status) == 0 && status.st_mode & S_IFMT == kind && status.st_uid == owner
    }

    /// Returns the instances that `name` matches: all of a workload (`name`, `namespace/name`), or a single one (`name.2`, or a
    /// prefix of its ID).
    package static func instances(matching text: String, in paths: MeshPaths) throws(CommandError)
        -> [Instance]
    {
        let name: String = try WorkloadArgument.local(text, in: paths)
        let all = try allRunning(in: paths)
        let found = all.filter { $0.matchesName(name) }
        guard !found.isEmpty else {
            if case let others = all.filter({ $0.matchesName(InstanceName(name).workload) }), !others.isEmpty
            {
                throw CommandError(
                    "the instance \"\(name)\" is not running on this host",
                    fix: "use one of: \(others.map(\.uniqueName).sorted().joined(separator: ", "))")
            }
            if let redirection = GuestInstance.instances(matching: name, in: paths).runsInGuestError() {
                throw redirection
            }
            let running = Set(all.map(\.workload)).sorted()
            let near = SpellingSuggestions.closestMatch(
                to: name, in: running.map { $0.split(separator: "/").last.map(String.init) ?? $0 })
            throw CommandError(
                "no instance of \"\(name)\" is running in \(paths.runtime)",
                fix: near.map { "did you mean \($0)?" }
                    ?? (running.isEmpty
                        ? "start it with mesh-launch" : "use one of: \(running.joined(separator: ", "))"))
        }
        let workloads = Set(found.map(\.workload)).sorted()
        guard workloads.count == 1 else {
            throw CommandError(
                "\"\(name)\" matches several workloads",
                fix: "use one of: \(workloads.joined(separator: ", "))"
            )
        }
        return found
    }

    package func matchesName(_ text: String) -> Bool {
        if case let one = InstanceName(text), let wanted = one.number {
            return matchesName(one.workload) && number == wanted
        }
        let name = MeshDNSNames.replacingUnderscores(text)
        return workload == name || workload.hasSuffix("/" + name)
            || (name.count >= 4 && id.hasPrefix(name.lowercased()))
            // Also match a longer ID by its first 16 digits, because only those are known if the sidecar doesn't respond.
            || (name.count > id.count && id.count == 16 && name.lowercased().hasPrefix(id))
    }
}

extension Instance {
    /// Returns the workload that this instance sees at the virtual address `address`, according to the address table that its
    /// sidecar has stored.
    package func workload(at address: String) -> PeerName? {
        guard let address = Instance.parseAddress(address), var table = addressTable else { return nil }
        let path: String = directory + "/" + ForeignAddressTable.fileName
        if let foreign = try? ForeignAddressTable(
            canonical: FileContent.read(path, atMost: Instance.addressesBytesMaximum))
        {
            table.foreign = foreign
        }
        return table.ipv4Address(for: address).flatMap(table.peer(at:))
    }

    /// Returns the IPv4 equivalent of `address` in this instance's virtual address range, or nil for an address outside the mesh.
    package func virtualIPv4Address(for address: IPAddress) -> UInt32? {
        guard let table = addressTable, let number = table.ipv4Address(for: address) else { return nil }
        return VirtualAddressRange(containing: number) == table.range ? number : nil
    }

    private var addressTable: VirtualAddressTable? {
        let path: String = directory + "/" + MeshPaths.addressesName
        return try? VirtualAddressTable(
            canonical: FileContent.read(path, atMost: Instance.addressesBytesMaximum))
    }

    private static func parseAddress(_ text: String) -> IPAddress? {
        var bytes = [UInt8](repeating: 0, count: 16)
        if inet_pton(AF_INET, text, &bytes) == 1 { return IPAddress(Array(bytes.prefix(4))) }
        return inet_pton(AF_INET6, text, &bytes) == 1 ? IPAddress(bytes) : nil
    }

    /// The maximum size of the address table, which fits every address of the network with the longest names.
    private static let addressesBytesMaximum = 16 << 20
}
