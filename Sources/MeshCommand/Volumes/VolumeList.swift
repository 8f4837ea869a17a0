import AgentLogic
import ArgumentParser
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Volumes
import Workloads

struct VolumeList: Command {
    static let configuration = CommandConfiguration(
        commandName: "list",
        abstract: "List volumes, the workloads that use them, and the age of their copies.",
        discussion: """
            In a domain, includes volumes on other hosts, as those last reported them. \
            A name with @ is a volume that was set aside when its service moved to another host or was \
            removed. Exit codes: always 0.
            """)

    @OptionGroup var options: ReportOptions

    private struct Row {
        let volume: String
        let host: String
        var users: [String]
        var bytes: Int?
        /// The volume's directory, or nil if the volume is on another host.
        var directory: String?
        /// The directory that the volume links to on the volume's host, such as the user's directory of a bind mount, or nil if
        /// none is known.
        var location: String?
    }

    func makeOutput() throws -> CommandOutput {
        let paths = options.directories.paths
        let warning = OrphanedLayerCleanup.cleanUpOrphanedLayers(paths).map {
            Table.sanitized("mesh: \($0)") + "\n"
        }.joined()
        let domain = DomainHosts.connectIfDomainStateReceived(paths)
        let hosts = try domain?.allHosts() ?? []
        let groups = try domain?.volumeGroups() ?? []
        let own = ImageServerWorkload.localHostName(paths) ?? ""
        let held: [(host: String, record: VolumeRecord)] = volumeRecords(hosts, own: own)
        let aside = hosts.map(\.hostStatus).filter { $0.host != own }.flatMap { status in
            status.volumes.filter { $0.contains("@") }.sorted().map {
                Row(volume: $0, host: status.host, users: [])
            }
        }
        let rows = try volumeRows(groups, hosts, held.map(\.record).filter(\.isCopy), own: own) + aside
        let binds: [String: String] = BindMountPathMap(paths).all
        let hasBinds: Bool = rows.contains { binds[$0.volume] != nil }
        let isWide = hosts.count > 1 || held.contains(where: \.record.isCopy)
        var table = Table(
            ["VOLUME", ">SIZE", "USED BY"] + (isWide ? ["HOST", "COPIES"] : []) + (hasBinds ? ["PATH"] : []))
        var here = [JSON]()
        var elsewhere = [JSON]()
        var notes = ""
        let syncReports = SyncReport.all(paths)
        for row in rows {
            let records = held.filter { $0.record.volumes.contains(row.volume) }.sorted { $0.host < $1.host }
            let copies = records.filter(\.record.isCopy)
            let isCopied = groups.contains { $0.volumes.contains(row.volume) && $0.copies > 1 }
            let record = records.first { $0.host == row.host && !$0.record.isCopy }?.record
            let trouble = isCopied ? record?.trouble ?? "" : ""
            let group = groups.first { $0.volumes.contains(row.volume) && $0.home == row.host }
            let takeover = try group.flatMap { try TakeoverReport($0, domain) }
            let sync: SyncReport? = syncReports.first {
                $0.group.volumes.contains(row.volume) && [row.host, ""].contains($0.group.home)
            }?.report
            let ages = copies.map { "\($0.host) (\($0.record.ageText) old)" }.joined(separator: ", ")
            table.addRow(
                [
                    row.volume, HumanReadable.bytes(row.bytes),
                    row.users.isEmpty ? "-" : row.users.joined(separator: " "),
                ]
                    + (isWide ? [row.host, !ages.isEmpty ? ages : isCopied ? "none yet" : "-"] : [])
                    + (hasBinds ? [binds[row.volume].map(BindMountPathMap.displayPath) ?? "-"] : []))
            for note in [
                row.location.map { "is the directory \($0)" } ?? "", sync?.line ?? "",
                sync?.line.hasSuffix(trouble) == true ? "" : trouble,
                record?.takeover?.takeoverDescription(on: row.host, in: group) ?? "", takeover?.line ?? "",
                ManagedVolume.newerDatabaseWritesAdvice(forVersion: row.volume) ?? "",
            ]
            where !note.isEmpty {
                notes += Table.sanitized("\(row.volume): \(note)") + "\n"
            }
            let facts = VolumeList.volumeJSON(
                row, copies: copies, problem: trouble, takeoverReport: takeover,
                lastTakeover: record?.takeover
            )
            .addingMembers(["path": binds[row.volume].map(JSON.text) ?? .null, "sync": sync?.json ?? .null])
            if row.directory == nil { elsewhere.append(facts) } else { here.append(facts) }
        }
        guard !options.json else {
            let facts = JSON.object(["volumes": .list(here), "elsewhere": .list(elsewhere)])
            return CommandOutput(text: "\(facts)\n", warning: warning)
        }
        if rows.isEmpty { return CommandOutput(text: "No volumes are stored here.\n", warning: warning) }
        let unused: [String] = MovedBindMountReport.unusedDirectoryMessages(of: nil, paths)
        notes += unused.map { Table.sanitized($0) + "\n" }.joined()
        return CommandOutput(text: table.text + notes, warning: warning)
    }

    /// Reads this host's records from disk, because those are newer than the status that this host has reported to the others.
    private func volumeRecords(_ hosts: [DomainHosts.Host], own: String) -> [(
        host: String, record: VolumeRecord
    )] {
        VolumeRecordStore(paths: options.directories.paths).all.map { (own, $0) }
            + hosts.filter { $0.hostStatus.host != own }.flatMap { host in
                host.hostStatus.details.volumeRecords.map { (host.hostStatus.host, $0) }
            }
    }

    private func volumeRows(
        _ groups: [VolumeGroup], _ hosts: [DomainHosts.Host], _ copies: [VolumeRecord], own: String
    ) throws -> [Row] {
        let paths = options.directories.paths
        let kept = try RunnerClient(paths)?.listInstances() ?? []
        var rows = ManagedVolume.all(in: paths).map { volume in
            let run = try? UserNamespaceRunner.runInUserNamespace([
                "timeout", "10", "du", "-sbD", "--", volume.directory,
            ])
            return Row(
                volume: volume.qualifiedName, host: own,
                users: volume.workloadsUsingVolume(among: kept, in: paths).map(\.workload.description),
                bytes: run.flatMap { Int(String(decoding: $0.output.prefix { $0 != 9 }, as: UTF8.self)) },
                directory: volume.directory, location: volume.linkTarget)
        }
        for group in groups where group.home != own {
            for volume in group.volumes {
                let users = group.members.filter { $0.spec.volumes.contains(volume) }.map(
                    \.spec.workload.description)
                let bytes = copies.first { $0.volumes == [volume] }.map { Int($0.bytes) }
                let location: String? = hosts.first { $0.hostStatus.host == group.home }?.hostStatus.details
                    .lineages?[volume]?.location
                rows.append(
                    Row(
                        volume: volume, host: group.home, users: users, bytes: bytes,
                        location: location?.isEmpty == false ? location : nil))
            }
        }
        // Add the volumes and copies left by removed services.
        for status in hosts.map(\.hostStatus) where status.host != own {
            for volume in status.volumes.sorted()
            where status.details.lineages?[volume] != nil
                && !groups.contains(where: { $0.volumes.contains(volume) })
            {
                rows.append(Row(volume: volume, host: status.host, users: []))
            }
        }
        for copy in copies {
            for volume in copy.volumes where !rows.contains(where: { $0.volume == volume }) {
                rows.append(Row(volume: volume, host: copy.source, users: []))
            }
        }
        return rows
    }

    private static func volumeJSON(
        _ row: Row, copies: [(host: String, record: VolumeRecord)], problem trouble: String,
        takeoverReport takeover: TakeoverReport?, lastTakeover last: VolumeRecord.TakeoverRecord?
    )
        -> JSON
    {
        let list = copies.map { host, record -> JSON in
            let seconds = Int(record.time / 1_000)
            return .object([
                "host": .text(host), "time": .text(WallTime.rfc3339(seconds: seconds)),
                "age_seconds": .number(max(0, WallTime.currentSeconds() - seconds)),
                "epoch": .number(Int(record.epoch)),
            ])
        }
        return .object([
            "volume": .text(row.volume), "bytes": row.bytes.map { .number($0) } ?? .null,
            "used_by": .list(row.users.map { .text($0) }), "folder": row.directory.map { .text($0) } ?? .null,
            "host": row.host.isEmpty ? .null : .text(row.host), "copies": .list(list),
            "trouble": trouble.isEmpty ? .null : .text(trouble), "takeover": takeover?.json ?? .null,
            "last_takeover": last?.json ?? .null, "location": row.location.map { .text($0) } ?? .null,
        ])
    }
}
