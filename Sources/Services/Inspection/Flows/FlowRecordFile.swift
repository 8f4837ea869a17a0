// A file of flow records that a sidecar writes: `records/NAMESPACE/NAME/INSTANCE.jsonl`, with one JSON object per line.

import Glibc
import HostSupport
import SystemIO
import Workloads

package struct FlowRecordFile {
    package let path: String
    /// The workload's name, as `namespace/name`.
    package let workload: String
    package let instance: String

    /// Returns all record files, the most recently written first.
    package static func all(in paths: MeshPaths) -> [FlowRecordFile] { all(under: paths.state + "/records") }

    /// Returns the record files below `root`, the most recently written first.
    ///
    /// - Parameter root: a directory with one subdirectory per namespace.
    package static func all(under root: String) -> [FlowRecordFile] {
        var files: [(modified: Int, file: FlowRecordFile)] = []
        for namespace in FileBytes.entryNames(inDirectory: root) {
            for name in FileBytes.entryNames(inDirectory: "\(root)/\(namespace)") {
                for entry in FileBytes.entryNames(inDirectory: "\(root)/\(namespace)/\(name)") {
                    // A rotated file is `INSTANCE.jsonl.1` and so on.
                    guard let dot = entry.firstIndex(of: "."), entry[dot...].hasPrefix(".jsonl") else {
                        continue
                    }
                    let path = "\(root)/\(namespace)/\(name)/\(entry)"
                    guard let status = FileStatus(path) else { continue }
                    files.append(
                        (
                            status.modified,
                            FlowRecordFile(
                                path: path, workload: "\(namespace)/\(name)", instance: String(entry[..<dot]))
                        ))
                }
            }
        }
        return files.sorted { ($0.modified, $0.file.path) > ($1.modified, $1.file.path) }.map(\.file)
    }

    package var isRotated: Bool { !path.hasSuffix(".jsonl") }

    package func matchesName(_ text: String) -> Bool {
        let name = MeshDNSNames.replacingUnderscores(InstanceName(text).workload)
        return workload == name || workload.hasSuffix("/" + name)
            || (name.count >= 4 && instance.hasPrefix(name.lowercased()))
    }

    /// Reads the complete lines after `offset`, up to `limit` bytes, and returns their flows and the new offset. Starts from the
    /// beginning if the file has shrunk, which means that it was rotated.
    func readFlows(from offset: Int, atMost limit: Int) -> (flows: [FlowRecordJSON], end: Int) {
        let descriptor = open(path, O_RDONLY | O_CLOEXEC)
        guard descriptor >= 0 else { return ([], offset) }
        defer { close(descriptor) }
        let size = Int(lseek(descriptor, 0, SEEK_END))
        let start = size < offset ? 0 : offset
        lseek(descriptor, off_t(start), SEEK_SET)
        guard let bytes = try? FileContent.read(descriptor, named: path, atMost: limit),
            let last = bytes.lastIndex(of: UInt8(ascii: "\n"))
        else { return ([], start) }
        let flows = bytes[..<last].split(separator: UInt8(ascii: "\n")).compactMap { line in
            JSON(parsing: Array(line)).map(FlowRecordJSON.init)
        }.filter { !["signature", "cut", "removed"].contains($0.event) }
        return (flows, start + last + 1)
    }

    /// Returns the records in the last `bytes` of the file.
    package func readLastFlows(bytes: Int) -> [FlowRecordJSON] {
        guard let size = FileStatus(path)?.size else { return [] }
        // If the range begins inside a line, that partial line isn't valid JSON and is skipped.
        return readFlows(from: max(0, size - bytes), atMost: bytes).flows
    }
}

extension FlowRecordFile {
    /// Returns mesh's own record files and those below `directories`, without duplicates.
    package static func all(in paths: MeshPaths, and directories: [String]) -> [FlowRecordFile] {
        var seen: Set<String> = []
        return ([paths.state + "/records"] + directories).flatMap(FlowRecordFile.all(under:)).filter {
            seen.insert($0.path).inserted
        }
    }
}
