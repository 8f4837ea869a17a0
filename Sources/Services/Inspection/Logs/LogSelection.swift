// Describes which log lines `mesh logs` selects, in the form that is sent to other hosts. Also describes the log directory that a
// line came from.

import Glibc
import HostClient
import HostSupport
import Workloads

package struct LogSelection {
    /// The workload patterns, such as `shop/web`, `shop/web.2`, `shop/*` or `*/web`.
    package var patterns: [String]
    package var last: Int?
    /// The earliest time to include, as `2026-03-01T12:34:56`, optionally with milliseconds.
    package var since: String?
    package var only: OutputLine.Stream?
    package var program: String?
    package var grep: String?
    package var ignoresCase = false
    package var follows = false
    /// If set, only lines before this time are selected. The format is the same as for `since`. The host that requests the logs
    /// applies this limit.
    package var until: String?
    /// Whether to omit the logs of removed or replaced containers. Docker omits those logs too.
    package var isOfCurrentFiles: Bool = false

    package init(
        patterns: [String], last: Int? = nil, since: String? = nil, only: OutputLine.Stream? = nil,
        program: String? = nil, grep: String? = nil, ignoresCase: Bool = false, follows: Bool = false
    ) {
        self.patterns = patterns
        self.last = last
        self.since = since
        self.only = only
        self.program = program
        self.grep = grep
        self.ignoresCase = ignoresCase
        self.follows = follows
    }

    package func matches(_ workload: String) -> Bool {
        patterns.contains { fnmatch(InstanceName($0).workload, workload, 0) == 0 }
    }

    /// Returns whether any of `patterns` selects a log directory that belongs to `workload`.
    ///
    /// - Parameter numbers: the instance numbers of the instances that may have written the directory.
    func matchesAnyPattern(workload: String, instanceNumbers numbers: [UInt32]) -> Bool {
        patterns.map(InstanceName.init).contains { name in
            fnmatch(name.workload, workload, 0) == 0 && name.number.map(numbers.contains) ?? true
        }
    }

    var json: JSON {
        func textOrNull(_ value: String?) -> JSON { value.map(JSON.text) ?? .null }
        return .object([
            "patterns": .list(patterns.map(JSON.text)), "last": last.map { .number($0) } ?? .null,
            "since": textOrNull(since),
            "only": textOrNull(only?.rawValue), "program": textOrNull(program), "grep": textOrNull(grep),
            "ignores_case": .bool(ignoresCase),
            "follows": .bool(follows), "current": .bool(isOfCurrentFiles),
        ])
    }
}

extension LogSelection {
    package init(_ json: JSON) throws(CommandError) {
        guard json["last"].integer ?? 0 >= 0 else { throw HostMessage.unexpected }
        self.init(
            patterns: json["patterns"].list.compactMap(\.text), last: json["last"].integer,
            since: json["since"].text,
            only: json["only"].text.flatMap(OutputLine.Stream.init), program: json["program"].text,
            grep: json["grep"].text,
            ignoresCase: json["ignores_case"].bool == true, follows: json["follows"].bool == true)
        isOfCurrentFiles = json["current"].bool == true
    }
}

/// A log directory on some host.
package struct LogSourceDirectory: Equatable {
    /// The directory's path, which distinguishes it from the host's other log directories.
    let path: String
    let workload: String
    /// The zero-based number of the instance that writes the log, or 0 if no managed instance writes it.
    var number: UInt32 = 0
    var program: String?
    /// The host that has the log; nil outside a domain, or if no other host is known.
    var host: String?
    var isHere = true

    /// Returns the prefix label of the log's lines, such as `web`, `shop/web.2@b` or `web:worker`.
    func label(withNamespace: Bool) -> String {
        (withNamespace ? workload : String(workload.drop { $0 != "/" }.dropFirst()))
            + (number == 0 ? "" : ".\(UInt64(number) + 1)")
            + (program.map { ":\($0)" } ?? "") + (host.map { "@\($0)" } ?? "")
    }

    /// Returns the label that docker compose would use, such as `web-1`.
    func composeContainerLabel(templates labels: [String: String]) -> String {
        let name: String = program ?? String(workload.drop { $0 != "/" }.dropFirst())
        return (labels[name] ?? name + "-#").replacing("#", with: "\(UInt64(number) + 1)")
    }

    func jsonMembers(withWorkload: Bool) -> [JSON.Member] {
        [("program", program), ("workload", withWorkload ? workload : nil), ("host", isHere ? nil : host)]
            .compactMap { key, value in value.map { JSON.Member(key: key, value: .text($0)) } }
    }

    var json: JSON {
        .object([
            "path": .text(path), "workload": .text(workload), "number": .number(Int(number)),
            "program": program.map(JSON.text) ?? .null,
        ])
    }
}

extension LogSourceDirectory {
    init(_ json: JSON, on host: String) {
        self.init(
            path: json["path"].text ?? "", workload: json["workload"].text ?? "",
            number: UInt32(clamping: json["number"].integer ?? 0),
            program: json["program"].text, host: host, isHere: false)
    }
}
