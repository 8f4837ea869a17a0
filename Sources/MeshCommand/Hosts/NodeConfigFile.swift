// Edits the node's config file, for example for `mesh invite` and `mesh join`. Only the affected keys are rewritten; the other
// keys keep their formatting.

import ConfigFiles
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

enum NodeConfigFile {
    /// Reads the node's configuration. Returns an empty configuration if the file doesn't exist.
    static func readConfiguration(from file: String) throws(CommandError) -> NodeConfiguration {
        guard FileStatus(file) != nil else { return NodeConfiguration() }
        return try parseConfiguration(
            try FileContent.read(file, atMost: Limits.configurationBytesMaximum + 1), file)
    }

    private static func parseConfiguration(_ bytes: [UInt8], _ file: String) throws(CommandError)
        -> NodeConfiguration
    {
        do throws(ConfigurationFailure) {
            return try NodeConfigurationCompiler.compile(bytes, file: file)
        } catch {
            let problem = error.problems.first
            throw CommandError(
                "\(file):\(problem?.line ?? 1): \(problem?.error.what ?? "it can't be read")",
                fix: problem?.error.fix ?? "correct the file", exitCode: 2)
        }
    }

    /// Adds the listen addresses and seeds that the file doesn't contain yet, and drops the oldest seeds if there are too many.
    /// If the file lists no discovery methods, the usual ones are added too.
    static func add(listen: [String], seeds: [String], to file: String) throws(CommandError) {
        let old = try readConfiguration(from: file)
        var new = old
        new.listen += listen.filter { !old.listen.contains($0) }
        new.seeds += seeds.filter { !old.seeds.contains($0) }
        new.seeds = Array(new.seeds.suffix(Limits.nodeSeedsMaximum))
        if old.discover.isEmpty { new.discover = NodeConfiguration.DiscoveryMethod.usual.map(\.rawValue) }
        guard new != old else { return }
        let bytes = FileStatus(file) == nil ? [] : try FileContent.read(file, atMost: .max)
        let text = editedText(String(decoding: bytes, as: UTF8.self), from: old, to: new)
        // Verify the edit by parsing it. If the file has an unusual layout, the user has to edit it manually.
        guard (try? parseConfiguration(Array(text.utf8), file)) == new else {
            throw CommandError(
                "cannot edit \(file) automatically because of its formatting",
                fix: "add these lines to it, and try again: "
                    + editableLists(new).map { yamlListLine($0.name, $0.entries) }.joined(separator: "; "),
                exitCode: 2)
        }
        try write(Array(text.utf8), to: file)
    }

    /// Writes the file as world-readable, because it holds no secret, and a node shared by all users runs as a separate user.
    static func write(_ bytes: [UInt8], to file: String) throws(CommandError) {
        try KeyFiles.makeDirectory(String(file[..<(file.lastIndex(of: "/") ?? file.startIndex)]))
        try KeyFiles.writeAtomically(file, bytes)
        guard chmod(file, 0o644) == 0, DurableFileOperations.sync(file) else {
            throw DiskSpace.writeError(file)
        }
    }

    private static func editableLists(_ configuration: NodeConfiguration) -> [(
        name: String, entries: [String]
    )] {
        [
            ("listen", configuration.listen), ("seeds", configuration.seeds),
            ("discover", configuration.discover),
        ]
    }

    private static func yamlListLine(_ name: String, _ entries: [String]) -> String {
        "\(name): [\(entries.map { "\"\($0)\"" }.joined(separator: ", "))]"
    }

    /// Returns `text` with the entry of each changed list replaced in place, or appended if it is missing.
    static func editedText(
        _ text: String, from old: NodeConfiguration, to new: NodeConfiguration
    ) -> String {
        var lines = text.lines.map(String.init)
        if lines.last == "" { lines.removeLast() }
        if lines.isEmpty {
            lines = [
                "# mesh invite and mesh join write here; mesh node reload applies changes.", "mesh: 1",
            ]
        }
        for ((name, before), (_, after)) in zip(editableLists(old), editableLists(new)) where before != after
        {
            let fresh = yamlListLine(name, after)
            guard let start = lines.firstIndex(where: { $0.hasPrefix("\(name):") }) else {
                lines.append(fresh)
                continue
            }
            // The key's value ends at the first non-empty line that is neither indented nor a list entry.
            let end =
                lines[(start + 1)...].firstIndex { !$0.hasPrefix(" ") && !$0.hasPrefix("-") && !$0.isEmpty }
                ?? lines.endIndex
            lines.replaceSubrange(start..<end, with: [fresh])
        }
        return lines.joined(separator: "\n") + "\n"
    }
}
