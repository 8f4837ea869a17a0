// A machine that is no longer its host ends its workloads, sites, backups and alerts. Volumes and orders stay on the disk.
//
// The reason is read from the disk each time, so it outlasts a boot, and ends when `mesh join` gives the machine another key.

import Glibc
import Identity
import Placement
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct DismissalWatch {
    fileprivate(set) var current: HostDismissal?
    fileprivate var nextCheckAt = MonotonicTime(nanoseconds: 0)
    private let paths: MeshPaths
    private var trust: TrustOnDisk

    init(_ paths: MeshPaths) {
        self.paths = paths
        trust = TrustOnDisk(paths)
    }

    fileprivate mutating func read() -> HostDismissal? {
        if HostRestoration(in: paths.replacedFile, paths) != nil { return .replaced }
        // A host that has never met another one needn't parse its policy.
        guard access(paths.withDomain.knownHostsFile, F_OK) == 0,
            let issuer = Placing.issuerCertificate(paths),
            let trust = try? trust.current()
        else { return nil }
        let cloned = FileBytes.read(paths.cloneFile, limit: 16, followsLink: false)
        return HostDismissal(of: issuer, trust, cloned: cloned, paths)
    }
}

extension Runner {
    /// - Parameter isUrgent: something may be started next, so the files are read however recently they were.
    func reviewDismissal(isUrgent: Bool) {
        let now = MonotonicTime.current()
        guard isUrgent || dismissal.nextCheckAt <= now else { return }
        dismissal.nextCheckAt = now + Limits.dismissalCheckInterval
        let former = dismissal.current
        let found = saveHeardDismissal() ?? dismissal.read()
        dismissal.current = found
        if let found, former == nil { standDown(found, at: now) }
    }

    func refuseIfDismissed() throws(RunnerFailure) {
        reviewDismissal(isUrgent: true)
        if let reason = dismissal.current { throw RunnerFailure(reason.what, fix: reason.fix) }
    }

    /// The node saves a removal, and the runner the reasons that come through the domain's store.
    private func saveHeardDismissal() -> HostDismissal? {
        let paths = files.paths
        if let replacement = placing?.replacement {
            save(replacement.encoded, to: paths.replacedFile)
            return .replaced
        }
        guard placing?.clones?.isClone == true else { return nil }
        save(Placing.issuerCertificate(paths)?.signingKey.keyID ?? [], to: paths.cloneFile)
        return .clone(file: paths.cloneFile)
    }

    private func save(_ bytes: [UInt8], to file: String) {
        do throws(FileError) { try FileBytes.replace(file, with: bytes) } catch { log("\(error)") }
    }

    private func standDown(_ reason: HostDismissal, at now: MonotonicTime) {
        log("\(reason.what); \(reason.fix)")
        hostAgent.end()
        alerting.status.troubles = []
        leaveDomain()
        for entry in supervisor.kept.values where entry.placement.scope == .domain {
            end(entry, isStop: false, at: now)
        }
        for (order, _) in own.orders.values {
            guard case .run(let spec, _, let turn) = order.subject else { continue }
            let isOfMesh = IdentityPattern.meshOwn.matches(spec.workload)
            let next = PlacementOrder(
                domain: nil, issuedAt: WallTime.current(),
                subject: isOfMesh ? .remove(spec.workload) : .run(spec, isStopped: true, turn: turn))
            _ = try? own.accept(next.unsigned(), at: now)
        }
    }
}

extension Limits {
    /// The shortest time between two routine checks.
    static let dismissalCheckInterval = MonotonicTime.Duration.milliseconds(500)
}
