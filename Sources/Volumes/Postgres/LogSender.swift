// A home's job: sends PostgreSQL's log to one host with a copy, for as long as the server runs.

import Glibc
import HostClient
import HostSupport
import Placement
import Primitives
import Workloads

package struct LogSender {
    private static let busySeconds: UInt32 = 1
    private static let idleSeconds: UInt32 = 2
    /// The interval between the snapshots that close gaps, each of which pauses the server.
    private static let snapshotMilliseconds = 10_000
    private static let checkMilliseconds = 15_000

    private let group: VolumeGroup
    private let host: String
    private let server: pid_t
    private let paths: MeshPaths

    /// The job's name, which changes with each start of the server.
    package var name: String { "the log of \(group.title) (process \(server)) for \(host)" }

    /// A sender for each of the newest copies; none unless PostgreSQL writes to the volumes.
    package static func all(of group: VolumeGroup, _ hosts: [DomainHosts.Host], _ paths: MeshPaths)
        -> [LogSender]
    {
        let holders = hosts.filter { $0.isAlive && $0.hostStatus.host != group.home }.compactMap { host in
            host.hostStatus.details.copies(of: group.volumes).first {
                $0.source == group.home && $0.epoch >= group.epoch
            }
            .map { (host: host.hostStatus.host, time: $0.time) }
        }
        guard group.copies > 1, !holders.isEmpty,
            let server = VolumeWriters(of: group.volumes, in: paths).processes().first(where: isServer)
        else { return [] }
        return holders.sorted { $0.time > $1.time }.prefix(group.copies - 1).map {
            LogSender(group: group, host: $0.host, server: server, paths: paths)
        }
    }

    private static func isServer(_ process: pid_t) -> Bool {
        let name = (try? FileContent.read("/proc/\(process)/comm", atMost: 32)) ?? []
        return ["postgres\n", "postmaster\n"].contains { name.elementsEqual($0.utf8) }
    }

    /// Notes a failure in the volumes' records, until the next snapshot is copied.
    package func run() throws {
        do { try CommandError.at(host, follow) } catch {
            guard LogSender.isServer(server) else { return }
            CopySender.note("PostgreSQL's log doesn't reach \(error)", group, paths)
            throw error
        }
    }

    private func follow() throws {
        let worker = try SnapshotWorker(
            ["log"] + group.volumes.map { ManagedVolume($0, in: paths).directory })
        let link = try HostLink(to: host, paths)
        try link.send(.log(volume: group.volumes[0]))
        var checksAt = monotonicMilliseconds() + LogSender.checkMilliseconds
        var snapshotAt = 0
        var rest = UInt32(0)
        var former = [[UInt8]]()
        while LogSender.isServer(server) {
            let position = try link.answerBytes(within: HostLink.silenceSeconds)
            sleep(rest)
            try worker.stream.send(position)
            let bytes = try worker.stream.receive(atMost: LogBatch.bytesMaximum)
            let batch = try LogBatch(canonical: bytes)
            let needsSnapshot = batch.outcome == .gap && monotonicMilliseconds() >= snapshotAt
            if needsSnapshot || monotonicMilliseconds() >= checksAt {
                guard let (group, hosts) = try current() else { return }
                checksAt = monotonicMilliseconds() + LogSender.checkMilliseconds
                if needsSnapshot {
                    // `renew` records its own failure.
                    _ = try? CopySender.renew(group, among: hosts, tries: 1, paths)
                    snapshotAt = monotonicMilliseconds() + LogSender.snapshotMilliseconds
                }
            }
            try link.send(bytes)
            let isIdle = batch.pages == former && batch.outcome != .gap
            rest =
                batch.outcome == .partial || needsSnapshot
                ? 0 : isIdle ? LogSender.idleSeconds : LogSender.busySeconds
            former = batch.pages.suffix(1)
        }
    }

    /// The service and the hosts as they are now; nil where this job is no longer wanted.
    private func current() throws -> (VolumeGroup, [DomainHosts.Host])? {
        guard let domain = DomainHosts.ofVolumes(paths),
            let now = try domain.groups().first(where: {
                $0.volumes == group.volumes && $0.home == group.home
            })
        else { return nil }
        let hosts = try domain.all()
        return LogSender.all(of: now, hosts, paths).contains { $0.name == name } ? (now, hosts) : nil
    }
}
