// A home's part: takes a snapshot of a service's volumes, and sends other hosts the blocks that they lack.

import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import Workloads

package struct CopySender {
    private let group: VolumeGroup
    private let paths: MeshPaths
    private let snapshot: Snapshot
    private let content: SnapshotSender
    private var record: VolumeRecord

    /// Databases don't read the files of another kind of processor.
    package static var processor: String {
        var name = utsname()
        uname(&name)
        return withUnsafeBytes(of: name.machine) { String(decoding: $0.prefix { $0 != 0 }, as: UTF8.self) }
    }

    /// See `MoveSource`. A draft is no copy, and its link can't be used again.
    package var isDraft: Bool { snapshot.isDraft }

    /// Takes the snapshot.
    package init(_ group: VolumeGroup, tries: Int, _ paths: MeshPaths, move: MoveSource? = nil) throws {
        let volumes = group.volumes.filter { FileStatus(ManagedVolume($0, in: paths).directory) != nil }
        guard !volumes.isEmpty else {
            throw CommandError("it has no data of \(group.title)", fix: "start the service first")
        }
        let taken =
            if let move {
                try move.snapshot(of: volumes, among: group.volumes, tries: tries, paths)
            } else {
                try Snapshot(
                    of: volumes, in: SnapshotStore(.own, of: group.volumes, in: paths), tries: tries, paths)
            }
        guard let snapshot = taken else { throw Snapshot.tooBusy }
        self.group = group
        self.paths = paths
        self.snapshot = snapshot
        content = try SnapshotSender(snapshot)
        let known = volumes.compactMap { VolumeRecords(paths: paths).record(of: $0)?.epoch }
        record = VolumeRecord(volumes: volumes, epoch: max(group.epoch, known.max() ?? 0))
        record.source = group.home
        record.workloads = group.workloads
        record.backups = VolumeRecords(paths: paths).record(of: volumes[0])?.backups.forNextHome ?? .init()
        record.time = UInt64(clamping: snapshot.time.milliseconds)
        record.bytes = UInt64(content.bytes)
    }

    package func answer(_ hosts: [String]) -> HostMessage {
        .renewed(hosts: hosts, time: record.time, pauseMilliseconds: UInt64(snapshot.pauseMilliseconds))
    }

    package func send(over link: HostLink) throws {
        guard link.peer.mayRun(group.workloads) else {
            throw CommandError("it wasn't invited to run \(group.title)", fix: "see mesh invite --may-run")
        }
        var record = record
        record.sourceClock = VolumeRecords.clock
        let offer = HostMessage.offer(record, digest: content.digest, processor: CopySender.processor)
        try content.send(offer, over: link)
    }

    // MARK: Copies

    /// Renews as many copies as the service is to have, and notes in its volumes' records why any are missing.
    package static func renew(
        _ group: VolumeGroup, among hosts: [DomainHosts.Host], tries: Int, _ paths: MeshPaths
    )
        throws -> HostMessage
    {
        do {
            let answer = try spread(group, hosts, tries, paths)
            note("", group, paths)
            return answer
        } catch {
            note(CommandError(error).description, group, paths)
            throw error
        }
    }

    private static func spread(
        _ group: VolumeGroup, _ hosts: [DomainHosts.Host], _ tries: Int, _ paths: MeshPaths
    ) throws -> HostMessage {
        var sender: CopySender?
        var served: [String] = []
        var failures: [CommandError] = []
        for host in group.candidates(among: hosts) where served.count + 1 < group.copies {
            let current = try sender ?? CopySender(group, tries: tries, paths)
            sender = current
            do {
                try CommandError.at(host) { try current.send(over: try HostLink(to: host, paths)) }
                served.append(host)
            } catch { failures.append(error) }
        }
        guard let sender, served.count + 1 >= group.copies else {
            let lack = "\(served.count + 1) of \(group.copies) copies are up to date: "
            let reasons = failures.map(\.what).joined(separator: "; ")
            throw CommandError(
                lack + (reasons.isEmpty ? "no further host that answers may have one" : reasons),
                fix: failures.first?.fix ?? "see mesh hosts, and the service's hosts:")
        }
        dropSurplus(group, besides: served, hosts, paths)
        return sender.answer(served)
    }

    /// A recent copy may be the beginning of a move, and stays for now.
    package static func surplus(_ group: VolumeGroup, besides served: [String], _ hosts: [DomainHosts.Host])
        -> [String]
    {
        let limit = UInt64(max(0, WallClock.now() - 600)) * 1_000
        return hosts.filter { host in
            host.isAlive && !served.contains(host.hostStatus.host)
                && host.hostStatus.details.copies(of: group.volumes).contains { $0.time < limit }
        }.map(\.hostStatus.host)
    }

    package static func dropSurplus(
        _ group: VolumeGroup, besides served: [String], _ hosts: [DomainHosts.Host], _ paths: MeshPaths
    ) {
        for host in surplus(group, besides: served, hosts) {
            guard let link = try? HostLink(to: host, paths) else { continue }
            for volume in group.volumes { _ = try? link.ask(.drop(volume: volume)) }
        }
    }

    static func note(_ trouble: String, _ group: VolumeGroup, _ paths: MeshPaths) {
        let records = VolumeRecords(paths: paths)
        let text = String(trouble.prefix(500))
        for volume in group.volumes where records.record(of: volume) != nil {
            try? records.update(volume) { $0.trouble = text }
        }
    }

    // MARK: Moves

    /// The file by which a former home knows that another host has all that it had.
    package static func receipt(_ group: VolumeGroup, _ paths: MeshPaths) -> String {
        SnapshotStore.directory(.own, of: group.volumes, in: paths) + "/moved"
    }

    package func receipt(from host: String) -> [UInt8] { content.digest + Array(host.utf8) }
}
