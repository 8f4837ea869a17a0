// Rights of root that a user namespace ends, given back as limits.
//
// On the host CAP_IPC_LOCK and CAP_SYS_NICE let root pass the limits of locked memory and of priorities. In a user namespace
// only the limits count, so the launcher raises them while it is still root on the host.

import Glibc
import Workloads

enum RootLimits {
    /// RLIMIT_MEMLOCK, RLIMIT_NICE and RLIMIT_RTPRIO, which Swift doesn't see.
    private static let limits: [(resource: Int32, capability: String, most: rlim_t)] = [
        (8, "IPC_LOCK", .max), (13, "SYS_NICE", 40), (14, "SYS_NICE", 99),
    ]

    /// For the processes that the launcher starts from here on. A program of an image needs the capability, as in docker.
    static func raise(for plan: LaunchPlan) {
        guard plan.account.userID == 0, !plan.identity.isKept else { return }
        let granted = plan.configuration.images.reduce(plan.image == nil ? UInt64.max : 0) {
            $0 | $1.capabilityBits
        }
        for (number, capability, most) in limits {
            guard let bit = ImageSettings.capabilityNames.firstIndex(of: capability), granted >> bit & 1 == 1
            else { continue }
            let resource = __rlimit_resource_t(number)
            var limit = rlimit(rlim_cur: most, rlim_max: most)
            // Without CAP_SYS_RESOURCE, as in many containers, the hard limit is all that can be had.
            guard setrlimit(resource, &limit) < 0, getrlimit(resource, &limit) == 0 else { continue }
            limit.rlim_cur = limit.rlim_max
            setrlimit(resource, &limit)
        }
    }
}
