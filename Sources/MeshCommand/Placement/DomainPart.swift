// This host's part in what its domain's hosts decide together, when it changes its domain.

import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

enum DomainPart {
    static func leave(_ directories: DirectoryOptions) throws(CommandError) {
        guard let runner = try RunnerClient.connectIfWorkloadsExist(directories.value) else { return }
        let takesPart = try runner.takesPart()
        if takesPart {
            let names = [WorkloadName.domainStore] + (try ImageHost.kept(runner))
            for name in names { _ = try runner.ask(.forget(name)) }
            try DomainHosts(own: runner).waitUntilEnded(names)
        }
        // A host that has just heard of its removal is still ending its programs.
        let isDismissed = HostMembership.dismissal(runner.paths) != nil
        if isDismissed {
            try runner.wait(deadline: MonotonicTime.awakeMilliseconds() + 60_000) { () throws(CommandError) in
                try runner.list().allSatisfy { $0.process == 0 && $0.state != .waiting }
            }
        }
        if takesPart || isDismissed { try endCarriers(runner.paths) }
    }

    /// The agent ends with its workload, and has none in a host that takes no part.
    private static func endCarriers(_ paths: MeshPaths) throws(CommandError) {
        for _ in 0..<200 {
            let carriers = try Instance.all(in: paths).filter { HostSocket.isCarrier($0.workload) }
            guard !carriers.isEmpty else { return }
            for launcher in carriers.compactMap({ $0.report["launcher_pid"].integer }) where launcher > 1 {
                kill(pid_t(clamping: launcher), SIGTERM)
            }
            usleep(100_000)
        }
    }

    /// After a renewal. Launches have failed for lack of a certificate, and would wait for up to a minute more.
    static func resume(_ directories: DirectoryOptions) throws(CommandError) {
        if let runner = try RunnerClient.connectIfWorkloadsExist(directories.value) {
            for row in try runner.list()
            where row.state == .waiting && row.nextRun == nil && !row.lastEnd.isEmpty {
                _ = try? runner.ask(.restart(row.slot))
            }
        }
        takeAgain(directories)
    }

    /// Where the host may run something of others. It joins without, too.
    static func takeAgain(_ directories: DirectoryOptions) {
        guard DomainHosts.couldTakePart(directories.paths) else { return }
        do {
            let runner = try RunnerClient.started(directories.value)
            _ = try runner.ask(.takePart)
            ImageHost.begin(runner)
        } catch {
            return StandardError.write(
                "warning: this host accepts no workloads from its domain until the next mesh apply here: "
                    + "\(error)\n")
        }
        if let advice = StartAtBoot().enable() { StandardError.write("note: \(advice)\n") }
    }
}

extension JoinToken {
    func isOfSameDomain(_ current: TrustFiles?) -> Bool { current.map { names($0.bundle) } ?? false }
}
