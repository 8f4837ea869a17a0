// Stops and starts this host's participation in its domain's scheduling, for example when the host changes domains.

import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

enum DomainSchedulingMembership {
    static func leaveScheduling(_ directories: DirectoryOptions) throws(CommandError) {
        guard let runner = try RunnerClient.connectOrStartIfWorkloadsExist(directories.value) else { return }
        let takesPart = try runner.isInDomain()
        if takesPart {
            let names = [WorkloadName.domainStore] + (try ImageServerWorkload.managedImageServerNames(runner))
            for name in names { _ = try runner.sendRequest(.forget(name)) }
            try DomainHosts(own: runner).waitUntilInstancesExit(names)
        }
        // If the host was removed from the domain, it may still be stopping its programs. Wait until they have stopped.
        let isDismissed = HostMembership.exclusionReason(runner.paths) != nil
        if isDismissed {
            try runner.wait(deadline: MonotonicTime.millisecondsExcludingSuspend() + 60_000) {
                () throws(CommandError) in
                try runner.listInstances().allSatisfy { $0.process == 0 && $0.state != .waiting }
            }
        }
        if takesPart || isDismissed { try terminateHostAgentHelperWorkloads(runner.paths) }
    }

    /// Terminates the internal workloads that carry the traffic of this host's agent process, and waits up to 20 seconds for them
    /// to exit. The agent exits with them. A host that has left its domain doesn't need the agent.
    private static func terminateHostAgentHelperWorkloads(_ paths: MeshPaths) throws(CommandError) {
        for _ in 0..<200 {
            let carriers = try Instance.allRunning(in: paths).filter {
                HostAgentSocketProvider.isHelperWorkload($0.workload)
            }
            guard !carriers.isEmpty else { return }
            for launcher in carriers.compactMap({ $0.report["launcher_pid"].integer }) where launcher > 1 {
                kill(pid_t(clamping: launcher), SIGTERM)
            }
            usleep(100_000)
        }
    }

    /// Restarts the failed instances that are waiting for a retry, after this host's certificate was renewed. They probably
    /// failed for lack of a certificate, and would otherwise wait for up to a minute.
    static func resumeAfterCertificateRenewal(_ directories: DirectoryOptions) throws(CommandError) {
        if let runner = try RunnerClient.connectOrStartIfWorkloadsExist(directories.value) {
            for row in try runner.listInstances()
            where row.state == .waiting && row.nextRun == nil && !row.lastEnd.isEmpty {
                _ = try? runner.sendRequest(.restart(row.slot))
            }
        }
        joinSchedulingIfPermitted(directories)
    }

    /// Starts accepting workloads from the domain's other hosts, if this host is allowed to. A failure is only a warning, because
    /// the host can join the domain without accepting workloads.
    static func joinSchedulingIfPermitted(_ directories: DirectoryOptions) {
        guard DomainHosts.isEligibleForDomainScheduling(directories.paths) else { return }
        do {
            let runner = try RunnerClient.connectOrStart(directories.value)
            _ = try runner.sendRequest(.takePart)
            ImageServerWorkload.startServer(runner)
        } catch {
            return StandardError.write(
                "warning: this host accepts no workloads from its domain until the next mesh apply here: "
                    + "\(error)\n")
        }
        if let advice = RunnerBootUnit().enableAtBoot() { StandardError.write("note: \(advice)\n") }
    }
}

extension JoinToken {
    func isOfSameDomain(_ current: StoredTrustState?) -> Bool {
        current.map { matchesTrustBundle($0.bundle) } ?? false
    }
}
