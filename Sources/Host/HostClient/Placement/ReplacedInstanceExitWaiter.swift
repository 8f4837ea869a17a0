// The last phase of a rollout: the new instances are running, and the instances that they replace have yet to exit.

import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

/// Decides how long a command waits for a workload's replaced instances to exit. The current time is passed in.
struct ReplacedInstanceExitWaiter {
    enum WaitDecision: Equatable {
        /// No live host still has an old (replaced) instance. `silentHosts` are the hosts that stopped responding before they
        /// reported the exit of their old instance.
        case done(silentHosts: [String])
        case wait
        /// Keep waiting, and report the delay, because the wait has become long.
        case report(hosts: [String])
        case timedOut(hosts: [String])
    }

    /// The time added to the old instance's stop timeout. The margin covers the period in which the new instance may still be
    /// rolled back, the switch between the instances, and the hosts' status updates.
    static let marginMilliseconds: Int = 30_000

    private let begin: Int
    private let deadline: Int
    private var awaitedHosts: Set<String> = []
    private var isReported: Bool = false

    /// - Parameter limit: the command's own deadline, in milliseconds like `now`.
    init(stopTimeout: MonotonicTime.Duration, limit: Int?, at now: Int) {
        begin = now
        deadline = min(
            now + Int(clamping: stopTimeout.milliseconds) + ReplacedInstanceExitWaiter.marginMilliseconds,
            limit ?? .max)
    }

    /// Returns the next step of the wait.
    ///
    /// - Parameters:
    ///   - hosts: the live hosts that still have a replaced instance.
    ///   - silentHosts: the hosts that aren't responding.
    mutating func nextStep(hosts: [String], silentHosts: [String], at now: Int) -> WaitDecision {
        guard !hosts.isEmpty else { return .done(silentHosts: silentHosts.filter(awaitedHosts.contains)) }
        awaitedHosts.formUnion(hosts)
        guard now < deadline else { return .timedOut(hosts: hosts) }
        guard !isReported, now - begin > DomainHosts.silentMilliseconds else { return .wait }
        isReported = true
        return .report(hosts: hosts)
    }
}

extension DomainHosts {
    /// Returns the outcome of a rollout whose new instances are running, or nil while an old instance may still serve callers.
    ///
    /// - Parameter running: the instances that the deployment order requires.
    func rolloutOutcomeAfterOldInstancesExit(
        of name: WorkloadName, running: [PlacedInstance], placer view: HostPlacer,
        wait: inout ReplacedInstanceExitWaiter?,
        deadline: Int?
    ) throws(CommandError) -> DeploymentOutcome? {
        let hosts: [String] = view.retiringInstances(of: name).hosts
        guard wait != nil || !hosts.isEmpty else { return .runs(running) }
        let now: Int = MonotonicTime.millisecondsExcludingSuspend()
        if wait == nil {
            wait = ReplacedInstanceExitWaiter(
                stopTimeout: try longestStopTimeout(of: name), limit: deadline, at: now)
        }
        func hostListMessageSuffix(_ hosts: [String]) -> String {
            scope == .host ? "" : " on " + Table.sanitized(hosts.joined(separator: ", "))
        }
        switch wait?.nextStep(hosts: hosts, silentHosts: try unresponsiveHosts(running: name), at: now) {
        case .done(let silentHosts)?:
            for host in silentHosts {
                UserNotices.send(
                    "warning: a replaced instance of \(name) may still run\(hostListMessageSuffix([host])), which doesn't "
                        + "answer; it stops once that host is reachable\n")
            }
            return .runs(running)
        case .report(let hosts)?:
            UserNotices.send(
                "mesh: \(name) is waiting for a replaced instance to stop\(hostListMessageSuffix(hosts))\n")
            return nil
        case .timedOut(let hosts)?:
            return .failed(
                "runs, but a replaced instance has not stopped\(hostListMessageSuffix(hosts))",
                fix: "see mesh ps --wide")
        case .wait?, nil: return nil
        }
    }

    /// Returns the longest stop timeout in the workload's current and previous deployment orders. An instance that is being
    /// replaced uses the timeout of its own spec, unless the deployment order overrides that timeout.
    private func longestStopTimeout(of name: WorkloadName) throws(CommandError) -> MonotonicTime.Duration {
        let orders: [PlacementOrder?] = [
            try fetchDeploymentOrderFromRunner(.order(name)),
            try fetchDeploymentOrderFromRunner(.formerOrder(name)),
        ]
        let timeouts: [MonotonicTime.Duration?] = orders.flatMap { [$0?.stopTimeout, $0?.spec?.stopTimeout] }
        return timeouts.compactMap { $0 }.max() ?? .seconds(0)
    }
}
