// Statistics of instances, gathered from their flows: latency, load, failures.

import Identity
import Primitives
import SidecarProtocol

extension SidecarCore {
    private mutating func learn(
        of target: InstancePort, _ callee: WorkloadName,
        _ lesson: (inout InstanceStatistics, MonotonicTime) -> Void
    ) {
        callees.change(callee) { [now] in
            lesson(&$0.routes.experiences[target, default: InstanceStatistics()], now.monotonic)
        }
    }

    /// An instance is asked for the flow.
    mutating func join(_ id: FlowHandle, _ link: LinkID) {
        guard let flow = flows[id], flow.direction == .outbound,
            let instance = links[link]?.session?.certificate.instance
        else { return }
        let target = InstancePort(instance: instance, port: flow.port)
        if callees[flow.workload]?.routes.experiences[target] == nil { forgetGone(flow.workload) }
        flows.change(id) {
            ($0.route.target, $0.route.acceptedAt) = (target, nil)
            ($0.route.isMeasured, $0.route.isReset) = (false, false)
        }
        learn(of: target, flow.workload) { $0.begin(id, at: $1) }
    }

    private mutating func forgetGone(_ name: WorkloadName) {
        guard let callee = callees[name] else { return }
        let connected = Set(callee.sessions.compactMap { links[$0]?.session?.certificate.instance })
        callees[name]?.routes.experiences = callee.routes.experiences.filter { target, experience in
            experience.open > 0 || connected.contains(target.instance)
                || callee.providers[target.instance] != nil
        }
    }

    /// The flow ends, or goes to another instance.
    mutating func leave(_ id: FlowHandle, _ reason: CloseReason) {
        measure(id)
        guard let flow = flows[id], let target = flow.route.target else { return }
        if let failure = failure(of: flow, reason) {
            var isOut = false
            learn(of: target, flow.workload) { isOut = $0.failed(id, failure, at: $1) }
            if isOut {
                log(
                    .warning,
                    "instance \(target.instance) of \(flow.workload) is temporarily excluded: it \(failure)")
            }
        }
        learn(of: target, flow.workload) { experience, _ in experience.end(id) }
        flows.change(id) { $0.route.target = nil }
    }

    /// Why the end of a flow counts as a failure of its instance.
    private func failure(of flow: Flow, _ reason: CloseReason) -> String? {
        guard let permit = flow.permit, permit.bytesReceived == 0 else { return nil }
        guard let acceptedAt = flow.route.acceptedAt else {
            switch reason {
            case .workloadRefused, .workloadReset: return "refuses connections"
            case .unreachable: return "is not responding"
            case .limit: return "has reached its connection limit"
            default: return nil
            }
        }
        let age = now.monotonic - acceptedAt
        if flow.route.isReset, reason == .workloadReset || reason == .workloadRefused,
            age < Limits.instanceEarlyEnd
        {
            return "resets connections"
        }
        // Programs that never answer anybody aren't judged by that.
        guard reason != .policy, permit.bytesSent > 0, age >= Limits.answerTimeout, isAnswered(flow) else {
            return nil
        }
        return "leaves requests unanswered"
    }

    private func isAnswered(_ flow: Flow) -> Bool {
        callees[flow.workload]?.routes.experiences.contains {
            $0.key.port == flow.port && $0.value.measured != nil
        } == true
    }

    /// Records the time to accept and to answer, once there is an answer.
    mutating func measure(_ id: FlowHandle) {
        guard let flow = flows[id], let permit = flow.permit, permit.bytesReceived > 0, !flow.route.isMeasured
        else { return }
        flows.change(id) { $0.route.isMeasured = true }
        guard let acceptedAt = flow.route.acceptedAt, let target = flow.route.target else { return }
        let measured = permit.firstReceived.map { received in
            let asked =
                permit.firstSent.map { $0 < received ? max($0, acceptedAt) : acceptedAt } ?? acceptedAt
            return received - min(asked, received)
        }
        let answer = measured ?? permit.meter?.answerLatency
        let duration = (acceptedAt - flow.since) + (answer ?? .seconds(0))
        learn(of: target, flow.workload) {
            $0.succeeded()
            $0.answered(after: duration, at: $1)
        }
    }

    // MARK: Load

    /// As callee: a caller's first message gives it its number.
    mutating func number(_ id: LinkID) {
        guard links[id]?.route.number == nil else { return }
        links[id]?.route.number = callerCount
        callerCount &+= 1
    }

    func load(toldOn link: Link) -> InstanceLoad {
        InstanceLoad(flows: UInt32(clamping: flows.count), caller: link.route.number ?? 0)
    }

    /// On a new flow, tells its caller the load if that differs much from the last report.
    mutating func tellLoad(on id: LinkID) {
        guard let link = links[id], link.sentVerdicts != nil,
            load(toldOn: link).differs(from: link.sentVerdicts?.load)
        else { return }
        sendVerdicts(on: id)
    }

    /// As caller: notes the load that an instance reports.
    mutating func heard(_ load: InstanceLoad?, on id: LinkID) {
        guard let load, let link = links[id] else { return }
        links[id]?.route.told = (load, max(0, Int(load.flows) - link.flows.count), now.monotonic)
    }
}

extension Limits {
    /// A connection that its callee resets sooner, without a byte, counts as a failure of the instance.
    package static let instanceEarlyEnd = MonotonicTime.Duration.seconds(2)
}
