// Converts log entries back to text. Fragments of a line are joined, and lines of different streams aren't interleaved.

import HostSupport
import Workloads

package struct LogLineFormatter {
    package enum OutputFormat { case text, timestamps, json }

    /// Where a log line comes from: the number that this formatter gave its log directory, and its output stream.
    private struct LineSource: Hashable {
        let directory: Int
        let stream: OutputLine.Stream
    }

    private let form: OutputFormat
    /// Whether `text` and `remarks` are shown together on a terminal.
    private let isTerminal: Bool
    /// The unfinished line of each source, with the time at which it began.
    private var parts: [LineSource: (time: ArraySlice<UInt8>, text: [UInt8])] = [:]
    /// The log source whose current line has been printed only in part, or nil if there is no such line.
    private var open: LineSource?
    /// The pending text for standard output.
    private(set) var text: [UInt8] = []
    /// mesh's own notices for standard error, which are separate so that the program's output stays unchanged.
    private(set) var remarks = ""

    /// The origin of each log directory, indexed by its number.
    private var origins: [LogSourceDirectory] = []
    /// Whether each line is prefixed with its workload and host. If false, a line is prefixed with its program's name when there
    /// are several programs.
    private let namesWorkloads: Bool
    private var prefixes: [[UInt8]] = []
    /// Whether lines start as those of docker compose do: with the container, and then the time.
    var followsCompose: Bool = false
    var containerLabels: [String: String] = [:]

    package init(_ form: OutputFormat, isTerminal: Bool = false, namesWorkloads: Bool = false) {
        self.form = form
        self.isTerminal = isTerminal
        self.namesWorkloads = namesWorkloads
    }

    /// Adds a log directory to the formatter. Directories are numbered in the order in which they are added.
    mutating func registerNextLogDirectory(origin: LogSourceDirectory) {
        origins.append(origin)
        prefixes = []
    }

    private func origin(ofDirectory directory: Int) -> LogSourceDirectory? {
        origins.indices.contains(directory) ? origins[directory] : nil
    }

    private mutating func linePrefix(forDirectory directory: Int) -> [UInt8] {
        if prefixes.count != origins.count {
            let isOneProject = Set(origins.map { $0.workload.prefix { $0 != "/" } }).count == 1
            let names: [String] = origins.map {
                Table.sanitized(
                    followsCompose
                        ? $0.composeContainerLabel(templates: containerLabels) + " "
                        : $0.label(withNamespace: !isOneProject))
            }
            let width = names.map(\.count).max() ?? 0
            let hasPrograms = !followsCompose && Set(origins.compactMap(\.program)).count > 1
            prefixes = zip(origins, names).map { origin, name in
                let padded = name + String(repeating: " ", count: width - name.count)
                return (namesWorkloads ? padded : hasPrograms ? origin.program : nil).map {
                    Array("\($0) | ".utf8)
                } ?? []
            }
        }
        return prefixes.indices.contains(directory) ? prefixes[directory] : []
    }

    mutating func addLogEntry(_ line: OutputLine, fromDirectoryIndex directory: Int) {
        let source = LineSource(directory: directory, stream: line.stream)
        // Flush unfinished lines before printing mesh's own notice. If the program's exit cut a line off, that line has no
        // newline to complete it.
        if line.stream == .mesh { flushUnfinishedLines() }
        if line.stream == .mesh, form != .json {
            if open != nil, isTerminal || form == .timestamps {
                text.append(UInt8(ascii: "\n"))
                open = nil
            }
            if form == .timestamps { remarks += String(decoding: line.time, as: UTF8.self) + " " }
            let name =
                (namesWorkloads
                ? origin(ofDirectory: directory)?.label(withNamespace: true)
                : origin(ofDirectory: directory)?.program)
                .map {
                    Table.sanitized($0) + " "
                } ?? ""
            remarks += "mesh: \(name)\(Table.sanitized(String(decoding: line.text, as: UTF8.self)))\n"
            return
        }
        if line.isWhole, parts[source] == nil {
            return appendFormattedLine(line.text, startTime: line.time, source: source, isComplete: true)
        }
        parts[source, default: (line.time, [])].text += line.text
        guard line.isWhole || parts[source]!.text.count > LogLineFormatter.partBytesMaximum else { return }
        let part = parts.removeValue(forKey: source)!
        appendFormattedLine(part.text[...], startTime: part.time, source: source, isComplete: line.isWhole)
    }

    /// Prints the lines that have no newline yet, such as a prompt.
    mutating func flushUnfinishedLines() {
        for (source, part) in parts.sorted(by: { $0.value.time.lexicographicallyPrecedes($1.value.time) }) {
            appendFormattedLine(part.text[...], startTime: part.time, source: source, isComplete: false)
        }
        parts = [:]
    }

    /// Returns the pending output, and clears it.
    mutating func takeFormattedOutput() -> (text: [UInt8], remarks: String) {
        defer {
            text = []
            remarks = ""
        }
        return (text, remarks)
    }

    /// The maximum buffered length of a line. A longer line is printed in pieces.
    private static let partBytesMaximum = 1 << 20

    private mutating func appendFormattedLine(
        _ bytes: ArraySlice<UInt8>, startTime time: ArraySlice<UInt8>, source: LineSource,
        isComplete isWhole: Bool
    ) {
        if form == .json {
            var members = [
                JSON.Member(key: "time", value: .text(String(decoding: time, as: UTF8.self))),
                JSON.Member(key: "stream", value: .text(source.stream.rawValue)),
                JSON.Member(key: "text", value: .text(String(decoding: bytes, as: UTF8.self))),
                JSON.Member(key: "whole", value: .bool(isWhole)),
            ]
            members += origin(ofDirectory: source.directory)?.jsonMembers(withWorkload: namesWorkloads) ?? []
            text += "\(JSON.object(members))\n".utf8
            return
        }
        if let open, open != source { text.append(UInt8(ascii: "\n")) }
        if open != source, followsCompose { text += linePrefix(forDirectory: source.directory) }
        if form == .timestamps, open != source {
            text += time
            text.append(UInt8(ascii: " "))
        }
        if open != source, !followsCompose { text += linePrefix(forDirectory: source.directory) }
        text += bytes
        if isWhole { text.append(UInt8(ascii: "\n")) }
        open = isWhole ? nil : source
    }
}
