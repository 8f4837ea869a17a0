import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import SystemIO
import Workloads

/// A directory that mesh keeps for the workloads of one namespace: `shop/data`.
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

    package var title: String { "\(namespace)/\(name)" }

    package static func all(in paths: MeshPaths) -> [ManagedVolume] {
        let root = paths.state + "/volumes"
        return FileBytes.names(in: root).filter { !$0.hasPrefix(".") }.flatMap { namespace in
            FileBytes.names(in: "\(root)/\(namespace)").filter { !$0.hasPrefix(".") }.map {
                ManagedVolume(namespace: namespace, name: $0, directory: "\(root)/\(namespace)/\($0)")
            }
        }
    }

    /// `data` where one namespace has it, else `shop/data`.
    package static func named(_ text: String, in paths: MeshPaths) throws(CommandError) -> ManagedVolume {
        let all = all(in: paths)
        let found = all.filter { $0.title == text || $0.name == text }
        guard let volume = found.first else {
            let near = Spelling.nearest(to: text, among: all.map(\.title))
            throw CommandError(
                "there is no volume \"\(text)\"",
                fix: near.map { "did you mean \($0)?" } ?? "see mesh volume list")
        }
        guard found.count == 1 else {
            throw CommandError(
                "\"\(text)\" matches several volumes",
                fix: "use one of: \(found.map(\.title).joined(separator: ", "))")
        }
        return volume
    }

    /// Managed workloads that use the volume, and whether they run.
    package func users(_ kept: [ManagedWorkload], in paths: MeshPaths) -> [ManagedWorkload] {
        kept.filter { workload in
            guard workload.workload.namespace == namespace,
                let spec = WorkloadSpec.kept(workload.workload, in: paths),
                let configuration = try? ConfigurationCompiler.compile(spec.configuration, file: spec.source)
                    .configuration
            else { return false }
            return spec.volumes.contains(title) || configuration.namedVolumes().contains(title)
        }
    }

    package func refuseRunning(_ directories: MeshDirectories) throws(CommandError) {
        guard let runner = try RunnerClient.connectIfWorkloadsExist(directories) else { return }
        let running = users(try runner.list(), in: directories.paths).filter { $0.process != 0 }.map(
            \.workload.description)
        guard running.isEmpty else {
            throw CommandError(
                "\(title) is in use by \(running.joined(separator: ", "))",
                fix: "mesh stop \(running.joined(separator: " ")) first")
        }
    }

    /// Whether its owner has made it a link to a directory, as on a larger disk.
    package var isLinked: Bool {
        FileStatus(directory, followsLink: false)?.isLink == true
            && FileStatus(directory)?.isDirectory == true
    }

    /// The path that its link names; nil where it is no link.
    package var linkTarget: String? { ManagedVolume.target(ofLink: directory) }

    static func target(ofLink path: String) -> String? {
        var buffer = [UInt8](repeating: 0, count: 4_096)
        let count = buffer.withUnsafeMutableBytes {
            readlink(path, $0.baseAddress!.assumingMemoryBound(to: CChar.self), $0.count)
        }
        return count > 0 ? String(decoding: buffer.prefix(count), as: UTF8.self) : nil
    }

    /// Whether it is mesh's link to the directory of a bind.
    package var isUsersDirectory: Bool { name.hasPrefix("bind-") && linkTarget != nil }

    /// A backup would silently omit the volume.
    package func refuseBrokenLink() throws(CommandError) {
        guard FileStatus(directory) == nil else { return }
        throw CommandError(
            "\(title) is a broken symbolic link", fix: "mount the disk that \(directory) points to")
    }

    /// A file system mounted there is a separate disk, and must not be replaced or removed with the volume.
    package func refuseMounted() throws(CommandError) {
        guard let parent = realpath(FilePath.directory(of: directory), nil) else { return }
        defer { free(parent) }
        let place = String(cString: parent) + "/" + name
        guard let mounted = MountTable.points(within: place).first.map({ place + $0 }) else { return }
        throw CommandError(
            "another disk is mounted at \(mounted), and mesh does not modify it", fix: "unmount it first")
    }
}
