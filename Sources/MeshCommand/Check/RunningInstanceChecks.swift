// Checks of running instances: sidecar, certificate, peers.

import HostClient
import HostSupport
import Inspection
import SystemIO
import Workloads

enum RunningInstanceChecks {
    static func findings(_ paths: MeshPaths) -> [CheckFinding] {
        do throws(CommandError) {
            let instances = try Instance.allRunning(in: paths)
            if instances.isEmpty { return [.ok("workloads", "none running")] }
            return instances.flatMap {
                [checkCertificate($0), checkPeers($0)] + checkReplicatedState($0) + checkLossyLinks($0)
                    + checkZombies($0) + checkSourceAddress($0)
            } + checkEgress(instances)
        } catch {
            return [.error("workloads", error.what, fix: error.fix)]
        }
    }

    private static func checkEgress(_ instances: [Instance]) -> [CheckFinding] {
        UnusableEgressRule.problems(in: instances.compactMap(\.configuration)).map {
            .note("egress", $0.summary, fix: $0.error.fix)
        }
    }

    /// Checks the instance's certificate. A leaf certificate is renewed at half its lifetime, so one that isn't renewed by 66 %
    /// indicates a problem.
    private static func checkCertificate(_ instance: Instance) -> CheckFinding {
        let subject = "\(instance.workload) (\(instance.label))"
        if case .failure(let failure) = instance.status {
            return .error(
                subject, "its sidecar \(failure.description)",
                fix: "see \(instance.directory)/\(MeshPaths.sidecarLogName)")
        }
        guard let left = instance.certificateSecondsLeft else {
            return .error(
                subject, "it has no certificate", fix: "see \(instance.directory)/\(MeshPaths.sidecarLogName)"
            )
        }
        let end = instance.report["certificate"]["not_after"].text ?? ""
        guard left > 0 else {
            return .error(
                subject, "its certificate expired at \(end)",
                fix: "check the issuer (mesh node status) and the clock")
        }
        let certificate = instance.report["certificate"]
        guard certificate["overdue"].bool != true else {
            let reason = certificate["renewal_problem"].text.map { ": \($0)" } ?? ""
            return .error(
                subject,
                "its certificate expires in \(HumanReadable.duration(seconds: left)) and should have been "
                    + "renewed\(reason)",
                fix: "check the issuer (mesh node status, and the node's log)")
        }
        guard instance.report["ready"].bool == true else {
            return .note(
                subject, "not ready yet", fix: "see \(instance.directory)/\(MeshPaths.sidecarLogName)")
        }
        return .ok(subject, "ready, certificate until \(end)")
    }

    /// Returns a finding if the instance's replicated state has a problem, or an empty array otherwise.
    private static func checkReplicatedState(_ instance: Instance) -> [CheckFinding] {
        guard let trouble = instance.stateStoreProblem else { return [] }
        let subject = "\(instance.workload) (\(instance.label)) state"
        return [
            trouble.stops
                ? .error(subject, trouble.text, fix: trouble.fix)
                : .note(subject, trouble.text, fix: trouble.fix)
        ]
    }

    /// Reports instances whose address collides with another, because they can't be called individually.
    static func addressClashes(_ paths: MeshPaths) -> [CheckFinding] {
        guard
            DeploymentOrderDiskReader.specs(in: paths).values.contains(where: { $0.addressing?.salt != nil })
        else {
            return []
        }
        return (VirtualAddressDirectory(paths)?.collisions ?? []).map { instance, other in
            .error(
                "addresses", "\(instance) has the same address as \(other), and is omitted from lists",
                fix: "apply the file of \(instance.workload) again to restart it with new addresses")
        }
    }

    /// Warns about an instance that has its own address but uses the user-space network stack (`slirp`). The workloads that the
    /// instance calls can't connect back to the source address that they see.
    private static func checkSourceAddress(_ instance: Instance) -> [CheckFinding] {
        guard instance.report["datapath"].text == "slirp",
            FileStatus(instance.directory + "/" + InstanceAddressAndDNSInfo.fileName) != nil
        else { return [] }
        return [
            .note(
                "\(instance.workload) (\(instance.label)) address",
                "with the slirp datapath, its callees cannot connect back to the source address that "
                    + "they see",
                fix: "configure the program to announce its own address, such as with replica-announce-ip "
                    + "in Redis (docs/reference/datapaths.md)"
            )
        ]
    }

    private static func checkLossyLinks(_ instance: Instance) -> [CheckFinding] {
        instance.report["peers"].list.filter { $0["lacks_bbr"].bool == true }.map {
            .note(
                "\(instance.workload) (\(instance.label)) link",
                "the link to \($0["endpoint"].text ?? "a peer") loses packets, and is slow without BBR"
                    + " congestion control",
                fix: "as root: modprobe tcp_bbr; later sessions use it")
        }
    }

    /// Warns about many zombie processes. A program that runs as PID 1 inherits all orphans, and most programs never reap them.
    private static func checkZombies(_ instance: Instance) -> [CheckFinding] {
        guard let process = instance.report["workload_pid"].integer.flatMap({ Int32(exactly: $0) }),
            instance.configuration?.images.isEmpty == false,
            case let count = ProcessUsage.zombieCount(below: process), count > 100
        else { return [] }
        return [
            .note(
                "\(instance.workload) (\(instance.label)) processes",
                "its program hasn't reaped \(count) zombie processes", fix: "try init: true")
        ]
    }

    private static func checkPeers(_ instance: Instance) -> CheckFinding {
        let subject = "\(instance.workload) (\(instance.label)) peers"
        let peers = instance.report["peers"].list
        let waiting = peers.filter { $0["state"].text != "connected" }
        guard waiting.isEmpty else {
            let names = waiting.map { "\($0.peerIdentityText ?? "?") is \($0["state"].text ?? "?")" }
            return .note(
                subject, names.joined(separator: ", "),
                fix: "check that the peers are running (mesh status on their hosts)"
            )
        }
        return .ok(subject, peers.isEmpty ? "none" : "\(peers.count) connected")
    }
}
