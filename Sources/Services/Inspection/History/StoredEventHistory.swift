// The history of the domain, from the pages on this host's disk.

import Glibc
import HostClient
import HostSupport
import Identity
import Placement
import Primitives
import SystemIO
import Workloads

package struct StoredEventHistory {
    package struct Event {
        package let entry: HistoryEntry
        /// The host that recorded the event.
        package let recorder: String

        /// The host that the event is about.
        package var host: String { entry.details["host"] ?? recorder }
    }

    /// The events, oldest first.
    package private(set) var events: [Event] = []
    /// The hosts whose recorded program output can't be read here, because this host lacks the keys to decrypt it.
    package private(set) var sealed: Set<String> = []
    /// The paths of the history pages that can't be read.
    package private(set) var damaged: [String] = []

    /// - Parameter isWhole: false to read only this host's events.
    package init(_ paths: MeshPaths, isWhole: Bool = true) throws(CommandError) {
        guard access(paths.historyDirectory, R_OK | X_OK) == 0 || errno == ENOENT else {
            throw CommandError(
                "cannot read the history in \(paths.historyDirectory): \(errorText(errno))",
                fix: "run this command as the user who runs mesh")
        }
        let own = ImageServerWorkload.hostNameOrMachineName(paths)
        loadEvents(paths.ownHistoryDirectory, of: own, nil)
        let hosts =
            isWhole
            ? FileBytes.entryNames(inDirectory: paths.otherHistoriesDirectory).filter { $0 != own } : []
        let key = hosts.isEmpty ? nil : try? OperatorKey.loadOrCreate(paths)
        for host in hosts {
            loadEvents(
                "\(paths.otherHistoriesDirectory)/\(host)", of: host,
                key.map { SealedDataDecryptionKey(of: $0.key) })
        }
        events.sort { ($0.entry.time, $0.recorder) < ($1.entry.time, $1.recorder) }
    }

    private mutating func loadEvents(_ directory: String, of host: String, _ reader: SealedDataDecryptionKey?)
    {
        // Remove duplicates, because an entry that has moved to another page may briefly be in both.
        var found: [HistoryEntry.DeduplicationKey: HistoryEntry] = [:]
        for name in FileBytes.entryNames(inDirectory: directory) where Int(name) != nil {
            let bytes = FileBytes.read("\(directory)/\(name)", limit: Limits.sharedPageBytesMaximum)
            guard var page = bytes.flatMap(HistoryJournalPage.init(canonical:)) else {
                damaged.append("\(directory)/\(name)")
                continue
            }
            page.decryptEntryOutputs(with: reader)
            if page.isSealed { sealed.insert(host) }
            for entry in page.entries where found[entry.identity]?.count ?? 0 < entry.count {
                found[entry.identity] = entry
            }
        }
        events += found.values.map { Event(entry: $0, recorder: host) }
    }
}

extension ImageServerWorkload {
    /// Returns this host's name in its domain, or else the machine's name.
    package static func hostNameOrMachineName(_ paths: MeshPaths) -> String {
        localHostName(paths) ?? WorkloadName.dnsLabel(fromHostName: HostUsage.machineName)
    }
}

extension StoredEventHistory.Event {
    /// Returns whether `text` matches the event's workload, as a name, `NAMESPACE/NAME`, `NAMESPACE/*` or a namespace.
    package func matchesWorkload(_ text: String) -> Bool {
        let name = MeshDNSNames.replacingUnderscores(text)
        let space = name.hasSuffix("/*") ? String(name.dropLast(2)) : name
        return !entry.name.isEmpty
            && (entry.name == name || entry.name.hasSuffix("/" + name) || entry.name.hasPrefix(space + "/"))
    }

    package var text: String {
        entry.displayText
            + (entry.count < 2
                ? ""
                : entry.first == entry.time
                    ? " (\(entry.count) times)" : " (\(entry.count) times since \(entry.first.shortText))")
    }

    package var json: JSON {
        var details = entry.details.mapValues { JSON.text($0) }
        for key in ["exit_code", "signal"] {
            details[key] = entry.details[key].flatMap { Int($0) }.map { .number($0) }
        }
        details["host"] = nil
        if host != recorder { details["recorded_by"] = .text(recorder) }
        if !entry.output.isEmpty {
            details[entry.kind == HistoryEntry.Kind.end.rawValue ? "last_words" : "output"] = .text(
                entry.output)
        }
        if ["start", "end", "health"].contains(entry.kind) {
            details["instance"] = .number(Int(entry.instance) + 1)
        }
        if entry.count > 1 {
            (details["count"], details["first"]) = (.number(Int(entry.count)), .text(entry.first.rfc3339))
        }
        return .object([
            "time": .text(entry.time.rfc3339), "name": entry.name.isEmpty ? .null : .text(entry.name),
            "host": .text(host), "kind": .text(entry.kind), "text": .text(text),
            "details": .object(
                details.sorted { $0.key < $1.key }.map { JSON.Member(key: $0.key, value: $0.value) }),
        ])
    }
}

extension WallTime {
    /// The time in RFC 3339 format, in whole seconds.
    package var shortText: String { WallTime.rfc3339(seconds: Int(seconds)) }
}
