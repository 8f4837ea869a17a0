import HostClient
import HostSupport
import Placement
import Workloads

extension DomainHosts {
    /// A service that an earlier release began keeps init unless it fails to start, as one with s6-overlay does.
    func keepsInit(_ former: WorkloadSpec?, deadline: Int) throws(CommandError) -> Bool {
        guard let former, former.hasInit == nil, former.typed?.images.isEmpty != true else { return false }
        guard !former.job.isDeclared, !former.schedule.isSet else { return true }
        // An instance that has just begun, or that a new runner has just taken over, shows within seconds whether it lasts.
        var lasts: Bool?
        try runner.wait(deadline: deadline) { () throws(CommandError) in
            lasts = try view().lasts(former.workload, in: scope)
            return lasts != nil
        }
        return lasts ?? true
    }
}
