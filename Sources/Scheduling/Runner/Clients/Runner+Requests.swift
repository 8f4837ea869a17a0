// Handles requests from `mesh`.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

extension Runner {
    package func response(to request: RunnerRequest) -> RunnerAnswer {
        do throws(RunnerFailure) {
            switch request {
            case .list: return .list(instanceReports())
            case .keep(let bytes, let restarts):
                guard let spec = try? WorkloadSpec(canonical: bytes) else {
                    throw RunnerFailure(
                        "the workload spec is from a different mesh version",
                        fix: "install the same version of mesh and mesh-runner")
                }
                try runSystemWorkload(spec, restarts: restarts)
            case .forget(let name): try submitLocalOrder(.remove(name))
            case .restart(let slot):
                guard supervisor.kept[slot]?.isWanted == true else {
                    throw RunnerFailure("\(slot) is not running on this host", fix: "run mesh ps")
                }
                performSupervisorActions(supervisor.restart(slot, at: MonotonicTime.current()))
            case .takePart: if placing == nil { try joinDomain() }
            case .own(let request): return try response(to: request, in: own)
            // Outside a domain there are no domain workloads to list.
            case .placed where placing == nil: return .done
            default:
                guard let placing else {
                    throw RunnerFailure(
                        "this host is not part of a multi-host domain",
                        fix: "add a host with mesh invite first")
                }
                return try response(to: request, in: placing)
            }
            return .done
        } catch { return .refused(error.what, fix: error.fix) }
    }

    private func response(to request: RunnerRequest, in placing: PlacementContext) throws(RunnerFailure)
        -> RunnerAnswer
    {
        let now = MonotonicTime.current()
        switch request {
        case .place(let bytes): try acceptOrder(bytes, placing)
        case .placeFormer(let bytes): try placing.acceptPreviousOrder(bytes, at: now)
        case .order(let name): return .order(placing.encodedOrder(forKey: PlacementOrder.storeKey(of: name)))
        case .formerOrder(let name): return .order(placing.formerOrders[PlacementOrder.storeKey(of: name)])
        case .orderAfter(let key):
            return placing.nextStoredOrder(afterKey: key).map { .tell(key: $0.key, value: $0.value) } ?? .done
        case .hosts: return .hosts(placing.hostStatuses(at: now))
        case .placed: return .placed(placing.placedWorkloads(at: now))
        default:
            throw RunnerFailure("unknown request", fix: "install the same version of mesh and mesh-runner")
        }
        return .done
    }

    // MARK: Deployment orders

    /// Runs one of mesh's own workloads on this host.
    ///
    /// - Parameter restarts: whether a running program is restarted, instead of updated in place.
    func runSystemWorkload(_ spec: WorkloadSpec, restarts: Bool) throws(RunnerFailure) {
        var (spec, turn) = (spec, UInt64(0))
        if case .run(let former, _, let last)? = own.order(of: spec.workload)?.subject {
            spec.statedLaunchVersion = former.launchVersion
            turn = restarts ? last + 1 : last
        }
        try submitLocalOrder(.run(spec, isStopped: false, turn: turn))
    }

    private func submitLocalOrder(_ subject: PlacementOrder.Subject) throws(RunnerFailure) {
        try acceptOrder(
            PlacementOrder(domain: nil, issuedAt: WallTime.current(), subject: subject).encodedUnsigned(), own
        )
    }
}
