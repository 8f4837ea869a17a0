// Handles requests from `mesh`.

import Glibc
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

extension Runner {
    package func executeRequest(_ request: RunnerRequest) -> RunnerResponse {
        do throws(RunnerFailure) {
            switch request {
            case .list: return .list(instanceStatusReports())
            case .keep(let bytes, let restarts):
                guard let spec = try? WorkloadSpec(canonical: bytes) else {
                    throw RunnerFailure(
                        "the workload spec is from a different mesh version",
                        fix: "install the same version of mesh and mesh-runner")
                }
                try deploySystemWorkloadLocally(spec, restartsIfRunning: restarts)
            case .forget(let name): try submitLocalDeploymentOrder(.remove(name))
            case .restart(let slot):
                guard supervisor.kept[slot]?.isWanted == true else {
                    throw RunnerFailure("\(slot) is not running on this host", fix: "run mesh ps")
                }
                performSupervisorActions(supervisor.restart(slot, at: MonotonicTime.current()))
            case .takePart: if placing == nil { try joinDomain() }
            case .own(let request): return try executePlacementRequest(request, in: own)
            // Outside a domain there are no domain workloads to list.
            case .placed where placing == nil: return .done
            default:
                guard let placing else {
                    throw RunnerFailure(
                        "this host is not part of a multi-host domain",
                        fix: "add a host with mesh invite first")
                }
                return try executePlacementRequest(request, in: placing)
            }
            return .done
        } catch { return .refused(error.what, fix: error.fix) }
    }

    private func executePlacementRequest(_ request: RunnerRequest, in placing: PlacementContext)
        throws(RunnerFailure)
        -> RunnerResponse
    {
        let now = MonotonicTime.current()
        switch request {
        case .place(let bytes): try acceptDeploymentOrder(bytes, placing)
        case .placeFormer(let bytes): try placing.acceptSubmittedPreviousOrder(bytes, at: now)
        case .order(let name):
            return .order(placing.encodedDeploymentOrder(forStoreKey: PlacementOrder.storeKey(of: name)))
        case .formerOrder(let name): return .order(placing.formerOrders[PlacementOrder.storeKey(of: name)])
        case .orderAfter(let key):
            return placing.nextDeploymentOrderEntry(afterKey: key).map { .tell(key: $0.key, value: $0.value) }
                ?? .done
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
    func deploySystemWorkloadLocally(_ spec: WorkloadSpec, restartsIfRunning restarts: Bool)
        throws(RunnerFailure)
    {
        var (spec, turn) = (spec, UInt64(0))
        if case .run(let former, _, let last)? = own.currentDeploymentOrder(of: spec.workload)?.subject {
            spec.statedLaunchVersion = former.launchVersion
            turn = restarts ? last + 1 : last
        }
        try submitLocalDeploymentOrder(.run(spec, isStopped: false, turn: turn))
    }

    private func submitLocalDeploymentOrder(_ subject: PlacementOrder.DeploymentAction) throws(RunnerFailure)
    {
        try acceptDeploymentOrder(
            PlacementOrder(domain: nil, issuedAt: WallTime.current(), subject: subject).encodedUnsigned(), own
        )
    }
}
