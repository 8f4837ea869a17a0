// Formats the scheduler's explanations as text for users. The texts are for display, and no decision depends on them.

import HostSupport
import Identity
import Orders
import Placement
import Workloads

extension HostPlacementDiagnosis {
    /// The diagnosis as the rest of a sentence that starts with the host's name, such as `runs shop/web` or `is not eligible: it
    /// is drained`.
    package var wording: String { verdictWording + (pressure.map { "; \($0.wording)" } ?? "") }

    private var refusalWording: String? {
        if refusal?.reason.hasPrefix(WorkloadSpec.wideSyntaxPath) == true {
            return
                "its release doesn't support balance, wildcard segments or extension methods (see mesh upgrade)"
        }
        return refusal?.reason.hasPrefix(WorkloadSpec.httpPortsPath) == true
            ? "its release doesn't support http ports (see mesh upgrade)" : refusal?.reason
    }

    private var verdictWording: String {
        switch verdict {
        case .silent: "is not responding"
        case .runs(let slots), .starts(let slots):
            (isStarting ? "starts " : "runs ")
                + ([slots.map(\.description).joined(separator: ", ")] + waits.map(\.wording)
                + [refusalWording].compactMap { $0 }).joined(separator: "; ")
        case .refuses: "cannot run it: \(refusalWording ?? "")"
        case .follows(let other, true): "could run it once it has stopped on \(other)"
        case .follows(let other, false):
            "waits for \(other), where it may still run (mesh hosts drain \(other) --off)"
        case .barred(let obstacle): "is not eligible: \(obstacle.wording)"
        case .could: "could run it"
        }
    }
}

extension HostResourcePressure {
    var wording: String {
        let state =
            cause == .disk
            ? "disk \(isAcute ? "is" : "was") nearly full" : "memory \(isAcute ? "is" : "was") under pressure"
        return "its \(state), so "
            + (isAcute ? "workloads move to other hosts if possible" : "other hosts are preferred for now")
    }
}

extension HostPlacementDiagnosis.ExclusionReason {
    fileprivate var wording: String {
        switch self {
        case .duty(let duty): "it is \(duty.rawValue)"
        case .home(let home): "the workload must not run twice, and stays on \(home)"
        case .condition(let condition): "it does not match \(condition.spelling)"
        case .volume(let volume, let hosts): "the volume \(volume) is on \(hosts.joined(separator: ", "))"
        }
    }
}

extension BudgetBlockedDisruption {
    package var wording: String { "\(slot) waits there: \(reason)" }

    fileprivate var reason: String {
        let wanted =
            "\(rule.spelling) of \(total) " + (rule.isMissing ? "may be unavailable" : "must stay ready")
        return "\(wanted), and \(ready) are" + (rule.isMissing ? " ready" : "")
            + (isPermanent ? ", so none can be stopped" : "")
    }
}

extension DeploymentProblemReport {
    /// Returns the text that follows the workload's name in a message.
    ///
    /// - Parameter host: the reporting host; nil if there is only one.
    package func textAfterWorkloadName(reportingHost host: String?) -> String {
        let place = host.map { "on \($0) " } ?? ""
        let back = "; rolled back to the previous version"
        return switch cause {
        case .ended(let end): "\(place)ended with \(end)\(back)"
        case .unhealthy(let reason): "\(place)was unhealthy\(Optional(reason).prefixedWithColon)\(back)"
        case .overridden(let other):
            "was changed \(place)and on \(other) at the same time; the change from \(other) wins"
        case .notUpdated(let reason): "\(place)couldn't be updated: \(reason)"
        case .undone: "was changed \(place)by a host that has since been removed; that change was reverted"
        case .orphaned:
            "was deployed \(place)by a host that has since been removed; apply it again, "
                + "or remove it with mesh rm"
        }
    }
}

extension DomainHosts {
    package struct HostPlacementExplanation {
        package let host: String
        package let says: String
    }

    /// Returns, for each host, a user-facing explanation of whether it runs or could run a workload.
    package func hostExplanations(of name: WorkloadName) throws(CommandError) -> [HostPlacementExplanation] {
        let view = try schedulerSnapshot()
        var wait = ""
        if let waitReason = view.waitReason(of: name, in: scope), case .need = waitReason {
            wait = ", and waits " + (try waitDescription(for: try lookUpUnknownDependency(in: waitReason)))
        }
        return view.placementReports(for: name).map { answer in
            HostPlacementExplanation(
                host: answer.host, says: answer.wording + (answer.runsOrCouldRun ? wait : ""))
        }
    }

    /// Returns the text that follows `waits`, such as `for shop/db to be healthy, which is starting`.
    package func waitDescription(for waitReason: WaitReason, isProgress: Bool = false) throws(CommandError)
        -> String
    {
        switch waitReason {
        case .need(let need, let state):
            let how = try dependencyDescription(for: state, need)
            guard !how.isEmpty else { return need.waitingPhrase }
            return need.waitingPhrase + (isProgress ? " (\(need.workload) \(how))" : ", which \(how)")
        case .trial(let tried, true):
            return
                "to be updated, and still runs the previous version, "
                + "because \(tried.slot) \(try instanceFailureText(of: tried))"
        case .trial(let tried, false):
            if isProgress {
                return
                    "for instance \(tried.slot) to run the new version without failing, before updating its other instances"
            }
            return "to be updated until \(tried.slot) has run successfully"
        case .budget(let wait): return "to be updated: \(wait.reason)"
        }
    }

    private func dependencyDescription(for state: WaitReason.DependencyState, _ need: StartDependency)
        throws(CommandError)
        -> String
    {
        switch state {
        case .unknown: return scope == .host ? "isn't managed here" : "is not deployed in the domain"
        case .stopped: return "was stopped"
        case .circular: return "is waiting for this workload"
        case .waits: return "is also waiting"
        case .lost: return "is not running on any host"
        case .instance(nil, _): return ""
        case .instance(let instance?, let isStuck):
            if isStuck { return try instanceFailureText(of: instance) }
            guard instance.claim.flags.contains(.started) else { return "is starting" }
            guard need.condition == .healthy else { return "runs" }
            return "is starting" + (try statusFromLocalRunner(of: instance)?.health?.reason).prefixedWithColon
        }
    }

    /// Describes a failed instance, such as `ended with exit code 3: no config` or `is unhealthy: status 503`.
    package func instanceFailureText(of instance: PlacedInstance) throws(CommandError) -> String {
        let kept = try statusFromLocalRunner(of: instance)
        if instance.claim.flags.contains(.unhealthy) {
            return "is unhealthy" + (kept?.health?.reason).prefixedWithColon
        }
        return kept.map { "ended with \($0.lastEnd)" } ?? "exited on \(instance.host)"
    }

    /// Returns the runner's report of an instance, or nil if the instance is on another host or the runner doesn't list it.
    private func statusFromLocalRunner(of instance: PlacedInstance) throws(CommandError) -> ManagedWorkload? {
        guard try placedWorkloads().host == instance.host else { return nil }
        return try runner.listInstances().first { $0.slot == instance.slot }
    }
}

extension String? {
    fileprivate var prefixedWithColon: String { flatMap { $0.isEmpty ? nil : ": \($0)" } ?? "" }
}
