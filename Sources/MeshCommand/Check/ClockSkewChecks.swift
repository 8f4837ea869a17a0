// Detects clock skew between hosts, for `mesh check` and `mesh hosts`. The nodes report their time to each other.

import HostClient
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import Workloads

enum ClockSkewChecks {
    private static let fix = "synchronize each host's clock: timedatectl set-ntp true"

    static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        guard FileStatus(paths.nodeConfigurationFile) != nil else { return [] }
        return findings((try? NodeQueryConnection.hosts(paths)) ?? [], paths)
    }

    static func findings(_ hosts: [KnownHost], _ paths: MeshPaths) -> [CheckFinding] {
        let issuer = ((try? StoredTrustState(paths)) ?? nil)?.issuer
        return skewFindings(
            for: hosts, certificateValidFrom: issuer?.notBefore, at: KeyFiles.nowInWholeSeconds())
    }

    /// - Parameter certifiedAt: the start of the validity of this host's certificate. Before that time, the node may be unable to
    ///   talk to other nodes.
    static func skewFindings(
        for hosts: [KnownHost], certificateValidFrom certifiedAt: WallTime?, at now: WallTime
    ) -> [CheckFinding] {
        if let certifiedAt, now < certifiedAt {
            let duration = HumanReadable.duration(seconds: Int(certifiedAt.seconds - now.seconds))
            return [
                .error(
                    "clocks",
                    "this host's clock is at least \(duration) behind: its certificate is not valid yet",
                    fix: fix)
            ]
        }
        return hosts.filter { $0.clockAhead != 0 }.map { host in
            let text =
                "the clock of \(host.name) is \(HumanReadable.duration(seconds: Int(clamping: host.clockAhead.magnitude))) "
                + "\(host.clockAhead < 0 ? "behind" : "ahead of") this host's"
            return host.clockAhead.magnitude * 1_000 > Limits.peerClockSkew.milliseconds
                ? .error("clocks", text + ", so the hosts may refuse each other's certificates", fix: fix)
                : .note("clocks", text + ", so merged logs are out of order", fix: fix)
        }
    }
}
