import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import SystemIO
import Workloads

/// A named volume, such as `shop/data`: a directory that mesh manages for the workloads of one namespace.
package struct ManagedVolume {
    package let namespace: String
    package let name: String
    package let directory: String

    package init(namespace: String, name: String, directory: String) {
        self.namespace = namespace
        self.name = name
        self.directory = directory
    }

    /// - Parameter title: `NAMESPACE/NAME`.
    package init(_ title: String, in paths: MeshPaths) {
        let namespace = String(title.prefix { $0 != "/" })
        let name = String(title.dropFirst(namespace.count + 1))
        self.init(namespace: namespace, name: name, directory: paths.volumeDirectory(name, of: namespace))
    }

    package var qualifiedName: String { "\(namespace)/\(name)" }

    package static func all(in paths: MeshPaths) -> [ManagedVolume] {
        let root = paths.state + "/volumes"
        return FileBytes.entryNames(inDirectory: root).filter { !$0.hasPrefix(".") }.flatMap { namespace in
            FileBytes.entryNames(inDirectory: "\(root)/\(namespace)").filter { !$0.hasPrefix(".") }.map {
                ManagedVolume(namespace: namespace, name: $0, directory: "\(root)/\(namespace)/\($0)")
            }
        }
    }

    /// Looks up a volume by its full name, such as `shop/data`, or by a short name such as `data` if that is unambiguous.
    package static func named(_ text: String, in paths: MeshPaths) throws(CommandError) -> ManagedVolume {
        let all = all(in: paths)
        let found = all.filter { $0.qualifiedName == text || $0.name == text }
        guard let volume = found.first else {
            let near = SpellingSuggestions.closestMatch(to: text, in: all.map(\.qualifiedName))
            throw CommandError(
                "there is no volume \"\(text)\"",
                fix: near.map { "did you mean \($0)?" } ?? "see mesh volume list")
        }
        guard found.count == 1 else {
            throw CommandError(
                "\"\(text)\" matches several volumes",
                fix: "use one of: \(found.map(\.qualifiedName).joined(separator: ", "))")
        }
        return volume
    }

    /// Filters the managed workloads `kept` down to those that use this volume.
    package func workloadsUsingVolume(among kept: [ManagedWorkload], in paths: MeshPaths) -> [ManagedWorkload]
    {
        kept.filter { workload in
            guard workload.workload.namespace == namespace,
                let spec = WorkloadSpec.storedSpec(of: workload.workload, in: paths),
                let configuration = try? ConfigurationCompiler.compile(spec.configuration, file: spec.source)
                    .configuration
            else { return false }
            return spec.volumes.contains(qualifiedName)
                || configuration.namedVolumes().contains(qualifiedName)
        }
    }

    package func requireNotRunning(_ directories: MeshDirectories) throws(CommandError) {
        guard let runner = try RunnerClient.connectOrStartIfWorkloadsExist(directories) else { return }
        let running = workloadsUsingVolume(among: try runner.listInstances(), in: directories.paths).filter {
            $0.process != 0
        }.map(
            \.workload.description)
        guard running.isEmpty else {
            throw CommandError(
                "\(qualifiedName) is in use by \(running.joined(separator: ", "))",
                fix: "mesh stop \(running.joined(separator: " ")) first")
        }
    }

    /// Whether the volume is a symbolic link to a directory, for example on a larger disk.
    package var isLinked: Bool {
        FileStatus(directory, followsLink: false)?.isLink == true
            && FileStatus(directory)?.isDirectory == true
    }

    /// The target of the volume's symbolic link, or nil if the volume isn't a link.
    package var linkTarget: String? { ManagedVolume.target(ofLink: directory) }

    static func target(ofLink path: String) -> String? {
        var buffer = [UInt8](repeating: 0, count: 4_096)
        let count = buffer.withUnsafeMutableBytes {
            readlink(path, $0.baseAddress!.assumingMemoryBound(to: CChar.self), $0.count)
        }
        return count > 0 ? String(decoding: buffer.prefix(count), as: UTF8.self) : nil
    }

    /// Whether the volume is a link that mesh created to a bind mount's directory.
    package var isBindMountLink: Bool { name.hasPrefix("bind-") && linkTarget != nil }

    /// Throws if the volume is a broken symbolic link, which a backup would silently omit.
    package func requireSymlinkNotBroken() throws(CommandError) {
        guard FileStatus(directory) == nil else { return }
        throw CommandError(
            "\(qualifiedName) is a broken symbolic link", fix: "mount the disk that \(directory) points to")
    }

    /// Throws if a file system is mounted at or inside the volume, because a separate disk must not be replaced or removed with it.
    package func requireNoMounts() throws(CommandError) {
        guard let parent = realpath(FilePath.directory(of: directory), nil) else { return }
        defer { free(parent) }
        let place = String(cString: parent) + "/" + name
        guard let mounted = MountTable.mountPoints(within: place).first.map({ place + $0 }) else { return }
        throw CommandError(
            "another disk is mounted at \(mounted), and mesh does not modify it", fix: "unmount it first")
    }
}
