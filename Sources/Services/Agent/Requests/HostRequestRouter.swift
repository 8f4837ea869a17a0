// Serves one connection from another host, and dispatches each request to its handler.

import AgentLogic
import HostClient
import HostSupport
import Placement
import Sites
import SystemIO
import Volumes
import Workloads

package final class HostRequestRouter {
    private let link: AuthenticatedHostConnection
    private let paths: MeshPaths
    /// The handler of volume requests. It is created lazily, because it requires the domain's state, and queries must work
    /// without that state.
    private var volumes: VolumeRequestHandler?

    /// Runs the handshake, and returns once the calling host is authenticated.
    package init(_ connection: Int32, _ paths: MeshPaths) throws {
        link = try AuthenticatedHostConnection(connection, isCaller: false, paths)
        self.paths = paths
    }

    package func serveRequests(limitedBy slots: AgentRequestLimiter) throws {
        var hasSlot = false
        link.stream.setTimeout(seconds: AuthenticatedHostConnection.workSeconds)
        defer { volumes?.resumePausedServices() }
        while let bytes = try? link.receive(atMost: HostMessage.bytesMaximum) {
            do {
                let request = try HostMessage(canonical: bytes)
                let query: HostToHostQuery? =
                    if case .query(let bytes) = request { try HostToHostQuery(bytes) } else { nil }
                if !hasSlot { try slots.acquireSlotUntilExit(for: query?.slot ?? .work) }
                hasSlot = true
                if let query { return try HostQueryServer(link, paths).answerQuery(query) }
                try link.send(try answer(request))
                link.stream.setTimeout(seconds: AuthenticatedHostConnection.workSeconds)
            } catch { return try sendRefusal(CommandError(error)) }
        }
    }

    private func answer(_ request: HostMessage) throws -> HostMessage {
        // Answer a request for this host's list of volumes and copies first. A host that has just booted can then answer before
        // it has received the domain's state.
        if request == .inventory {
            return .bytes(HostVolumeInventory.recheckedLocalInventory(paths).encoded())
        }
        if let answer = try ProjectArchiveTransfer(paths).handleArchiveRequest(request, over: link) {
            return answer
        }
        let volumes: VolumeRequestHandler = try self.volumes ?? VolumeRequestHandler(link, paths)
        self.volumes = volumes
        switch request {
        case .offer(let record, let digest, let processor):
            try volumes.receiveVolumeCopy(record, snapshotDigest: digest, cpuArchitecture: processor)
        case .unchanged(let record, let digest):
            return try volumes.confirmStoredCopyIsCurrent(record, snapshotDigest: digest) ? .done : .more
        case .renew(let volume, let host, let isLast, let wantsNotices, let workloads):
            return try TransferProgress.withNoticesForwarded(to: link, if: wantsNotices) {
                try volumes.sendVolumeCopies(
                    of: volumes.authorizePeerForVolumeGroup(
                        containing: volume, mustBeHome: true, expectedWorkloads: workloads), toHost: host,
                    isFinalPass: isLast)
            }
        case .prepare(let volume):
            try volumes.checkHostAndFetchImages(for: volumes.authorizePeerForVolumeGroup(containing: volume))
        case .adopt(let volume, let time, let isLoss):
            try volumes.adoptCopyAsLiveVolumes(
                of: volumes.authorizePeerForVolumeGroup(containing: volume), notOlderThan: time,
                isHomeLost: isLoss)
        case .hold(let volume, let orders): try volumes.storeOrdersToResumeServices(orders, for: volume)
        case .drop(let volume, let lineages):
            try volumes.removeOrSetAsideCopies(of: volume, homeLineages: lineages)
        case .accept(let volume, let acceptance):
            try volumes.unblockVolumesWithCurrentData(
                of: volumes.authorizePeerForVolumeGroup(containing: volume), scope: acceptance)
        case .findPaths(let paths): return .bytes(try volumes.checkWhichPathsExist(paths))
        case .returnToOrigin(let volume):
            return .bytes(
                Array(
                    BindMountSourceDirectory.moveDataBackToOriginalPaths(
                        of: try volumes.authorizePeerForVolumeGroup(containing: volume), paths
                    )
                    .joined(
                        separator: "\n"
                    ).utf8))
        case .useAside(let title):
            return .bytes(Array(try volumes.restoreSetAsideVolume(named: title).joined(separator: "\n").utf8))
        case .edits(let volume, let workload, let bytes):
            return .bytes(try volumes.applyFileEdits(to: volume, of: workload, bytes))
        case .log(let volume, let hasLineages):
            try StoredPostgresLog.receiveLogStream(volume, hasLineages: hasLineages, over: link, paths)
        case .journal(let volume, let session): try volumes.receiveJournal(of: volume, session: session)
        case .journalPoint(let record, let limit):
            return try volumes.acceptJournalPoint(record, foldLimit: Int(limit))
        case .key(let volume):
            return try BackupKey.responseToKeyRequest(
                from: link.peer, for: volumes.hosts.volumeGroup(withVolume: volume), paths)
        case .repository(let volume, let id):
            try HostedRepository.serve(volume, keyID: id, over: link, volumes.hosts)
        case .sites(let bytes): return try SiteCredentialExchange.handleRequest(bytes, from: link.peer, paths)
        case .inventory, .query, .projectFiles, .offerFiles, .bytes, .done, .more, .morePages, .root, .pages,
            .expecting, .notice,
            .blocks, .renewed, .refused, .compared:
            throw HostMessage.unexpected
        }
        return .done
    }

    private func sendRefusal(_ reason: CommandError) throws {
        volumes?.resumePausedServices()
        try link.send(.refused(what: reason.what, fix: reason.fix))
        // Drain the input, because the peer may still be sending blocks and reads the refusal only after the last one.
        link.stream.setTimeout(seconds: AuthenticatedHostConnection.silenceSeconds)
        while (try? link.receive(atMost: SnapshotIndex.blockBytes)) != nil {}
    }
}
