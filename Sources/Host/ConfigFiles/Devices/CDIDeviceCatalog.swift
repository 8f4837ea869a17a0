// The devices that this host's Container Device Interface (CDI) files describe. Implements `mesh device-edits NAME…` for the
// launcher and the runner.

import Glibc
import HostSupport
import SystemIO
import Workloads

package struct CDIDeviceCatalog {
    private let directories: [String]
    /// The parsed CDI files. A later file overrides an earlier one.
    private var files: [(path: String, content: CDISpecFile)] = []
    /// Errors of unreadable files. They matter only if a device isn't found.
    private var problems: [String] = []

    package static func printContainerEditsAndExit(forDevices names: [String]) -> Never {
        let edits = CDIDeviceCatalog(MeshPaths.current().deviceDirectories).containerEdits(forDevices: names)
        exit((try? StandardOutput.write(edits.encoded())) == nil ? 1 : 0)
    }

    package init(_ directories: [String]) {
        self.directories = directories
        for path in directories.flatMap({ directory in
            FileBytes.entryNames(inDirectory: directory).map { "\(directory)/\($0)" }
        })
        where [".json", ".yaml", ".yml"].contains(where: path.hasSuffix) {
            do {
                files.append(
                    (path, try CDISpecFile(try FileContent.read(path, atMost: CDISpecFile.bytesMaximum))))
            } catch let problem as ConfigurationProblem {
                problems.append("\(path):\(problem.line): \(problem.error.what)")
            } catch {
                problems.append("\(error)")
            }
        }
    }

    package func containerEdits(forDevices names: [String]) -> CDIContainerEdits {
        var edits = CDIContainerEdits()
        var chosen: [Int: [String]] = [:]
        for text in names {
            let found = devices(matching: text)
            guard !found.isEmpty else { return CDIContainerEdits(failure: deviceNotFoundMessage(for: text)) }
            for (name, file) in found { chosen[file, default: []].append(name) }
        }
        for (index, names) in chosen.sorted(by: { $0.key < $1.key }) {
            do { try files[index].content.addEdits(forDevices: names, to: &edits) } catch {
                return CDIContainerEdits(failure: "\(files[index].path):\(error.line): \(error.error)")
            }
        }
        edits.links += CDIDeviceCatalog.sonameSymlinks(for: edits.readOnlyMounts)
        CDIDeviceCatalog.replaceSystemLibraryPathsWithLinks(&edits)
        return edits
    }

    /// Replaces the system library directories in LD_LIBRARY_PATH with one directory of symlinks to the driver's files, because a
    /// system directory would take precedence over a program's own libraries.
    private static func replaceSystemLibraryPathsWithLinks(_ edits: inout CDIContainerEdits) {
        let linked = "/usr/lib/mesh-devices"
        let systems: [String] = edits.libraryDirectories.filter {
            $0.hasSuffix("-linux-gnu") || ["/lib", "/lib64", "/usr/lib", "/usr/lib64"].contains($0)
        }
        guard !systems.isEmpty else { return }
        edits.libraryDirectories = edits.libraryDirectories.filter { !systems.contains($0) } + [linked]
        for path in (edits.readOnlyMounts + edits.links).map(\.target) {
            guard let slash = path.lastIndex(of: "/"), systems.contains(String(path[..<slash])) else {
                continue
            }
            edits.links.append(CDIContainerEdits.Mount(path, at: linked + path[slash...]))
        }
    }

    /// Returns the devices that match a CDI name. The name `all` means every device of a kind, unless a device has that name.
    private func devices(matching text: String) -> [(name: String, file: Int)] {
        guard case .described(let wanted, let name)? = try? HostDevice(parsing: text) else { return [] }
        var kinds: [String: [String: Int]] = [:]
        for (index, file) in files.map(\.content).enumerated()
        where file.kind == wanted || file.kind.hasSuffix("/" + wanted) {
            for name in file.names { kinds[file.kind, default: [:]][name] = index }
        }
        return kinds.values.flatMap { devices in
            devices[name].map { [(name, $0)] } ?? (name == "all" ? devices.map { ($0.key, $0.value) } : [])
        }
    }

    private func deviceNotFoundMessage(for text: String) -> String {
        let known = Set(files.flatMap { file in file.content.names.map { "\(file.content.kind)=\($0)" } })
        let fix =
            if let problem = problems.first {
                problem
            } else if known.isEmpty {
                "generate a CDI file with the vendor's tool, such as nvidia-ctk cdi generate "
                    + "--output=/etc/cdi/nvidia.yaml"
            } else { "available devices: \(known.sorted().prefix(8).joined(separator: ", "))" }
        return "no CDI file in \(directories.joined(separator: ", ")) describes \(text); \(fix)"
    }

    /// Returns the soname symlinks that ldconfig would create in the image, such as libcuda.so.1 for libcuda.so.550.78. A link is
    /// returned only if the host has the same link.
    private static func sonameSymlinks(for mounts: [CDIContainerEdits.Mount]) -> [CDIContainerEdits.Mount] {
        func splitPath(_ path: String) -> (directory: String, name: String) {
            let slash = path.lastIndex(of: "/") ?? path.startIndex
            return (String(path[..<slash]), String(path[slash...].dropFirst()))
        }
        return mounts.compactMap { mount in
            let source = splitPath(mount.source)
            let target = splitPath(mount.target)
            let parts = source.name.split(separator: ".so.")
            guard parts.count == 2 else { return nil }
            // Try the likely sonames, which have a single version number.
            let names = [parts[1].prefix { $0 != "." }, "0", "1", "2", "3", "4"].map {
                "\(parts[0]).so.\($0)"
            }
            return names.first { $0 != source.name && isSameFile("\(source.directory)/\($0)", mount.source) }
                .map { CDIContainerEdits.Mount(target.name, at: "\(target.directory)/\($0)") }
        }
    }

    private static func isSameFile(_ one: String, _ other: String) -> Bool {
        var first = stat()
        var second = stat()
        return stat(one, &first) == 0 && stat(other, &second) == 0
            && (first.st_dev, first.st_ino) == (second.st_dev, second.st_ino)
    }
}

extension CDIContainerEdits {
    fileprivate init(failure: String) {
        self.init()
        self.failure = failure
    }
}
