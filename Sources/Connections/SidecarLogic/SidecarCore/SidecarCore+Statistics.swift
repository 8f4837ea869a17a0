// Gathers the latency, load and failures of each called instance from the connections to that instance.

import Identity
import Primitives
import SidecarProtocol

extension SidecarCore {
    mutating func updateInstanceStatistics(
        of target: InstancePort, callee: PeerName,
        _ update: (inout InstanceStatistics, MonotonicTime) -> Void
    ) {
        callees.modifyValue(callee) { [now] in
            update(&$0.routes.statistics[target, default: InstanceStatistics()], now.monotonic)
        }
    }

    /// Attributes an outbound flow to the instance at the other end of `link`.
    mutating func attributeFlowToInstance(_ id: FlowHandle, _ flow: Flow, session link: LinkID) {
        guard flow.direction == .outbound,
            let instance = links.readValue(link, { $0.session?.certificate.contents.instance })
        else { return }
        let target = InstancePort(instance: instance, port: flow.port)
        if callees.readValue(flow.workload, { $0.routes.statistics.index(forKey: target) }) == nil {
            pruneInstanceStatistics(ofCallee: flow.workload)
        }
        flows.modifyValue(id) {
            ($0.route.target, $0.route.acceptedAt) = (target, nil)
            ($0.route.isMeasured, $0.route.isReset) = (false, false)
        }
        // Don't count a connection that the HTTP process opens to forward requests, because the requests are counted instead.
        updateInstanceStatistics(of: target, callee: flow.workload) {
            $0.recordFlowStart(id, isCounted: flow.route.connection == nil, at: $1)
        }
    }

    private mutating func pruneInstanceStatistics(ofCallee name: PeerName) {
        guard let callee = callees[name] else { return }
        let connected = Set(callee.sessions.compactMap { links[$0]?.session?.certificate.instance })
        callees[name]?.routes.statistics = callee.routes.statistics.filter { target, experience in
            experience.open > 0 || connected.contains(target.instance)
                || callee.providers[target.instance] != nil
        }
    }

    /// Updates the instance's statistics when a flow closes or moves to another instance.
    mutating func recordFlowEndInStatistics(_ id: FlowHandle, _ flow: Flow, reason: CloseReason) {
        recordLatency(id, flow)
        guard let target = flow.route.target else { return }
        if let failure = reasonToBlameInstance(for: flow, closeReason: reason) {
            var isOut = false
            updateInstanceStatistics(of: target, callee: flow.workload) {
                isOut = $0.recordFailure(id, failure, at: $1)
            }
            if isOut {
                log(
                    .warning,
                    "instance \(target.instance) of \(flow.workload) is temporarily excluded: it \(failure)")
            }
        }
        updateInstanceStatistics(of: target, callee: flow.workload) { experience, _ in
            experience.recordFlowEnd(id)
        }
        flows.modifyValue(id) { $0.route.target = nil }
    }

    /// Returns why the closed flow counts as a failure of its instance, or nil if it doesn't.
    private func reasonToBlameInstance(for flow: Flow, closeReason reason: CloseReason) -> String? {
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
        // Blame the instance for a missing response only if some instance has responded on this port before.
        guard reason != .policy, permit.bytesSent > 0, age >= Limits.answerTimeout,
            hasAnyInstanceResponded(onPortOf: flow)
        else {
            return nil
        }
        return "leaves requests unanswered"
    }

    private func hasAnyInstanceResponded(onPortOf flow: Flow) -> Bool {
        callees[flow.workload]?.routes.statistics.contains {
            $0.key.port == flow.port && $0.value.averageLatency != nil
        } == true
    }

    /// Records the flow's latency once the first response has arrived.
    mutating func recordLatency(_ id: FlowHandle, _ flow: Flow) {
        guard let permit = flow.permit, permit.bytesReceived > 0, !flow.route.isMeasured
        else { return }
        flows.modifyValue(id) { $0.route.isMeasured = true }
        guard let acceptedAt = flow.route.acceptedAt, let target = flow.route.target else { return }
        let measured = permit.firstReceived.map { received in
            let asked =
                permit.firstSent.map { $0 < received ? max($0, acceptedAt) : acceptedAt } ?? acceptedAt
            return received - min(asked, received)
        }
        let answer = measured ?? permit.meter?.answerLatency
        let duration = (acceptedAt - flow.since) + (answer ?? .seconds(0))
        updateInstanceStatistics(of: target, callee: flow.workload) {
            $0.recordSuccess()
            $0.addLatencySample(duration, at: $1)
        }
    }

    // MARK: Load

    /// Gives the caller on session `id` a sequence number, unless the caller already has one. Load reports to the caller include
    /// that number.
    mutating func numberCallerSessionIfNeeded(_ id: LinkID) {
        guard links[id]?.route.number == nil else { return }
        links[id]?.route.number = callerCount
        callerCount &+= 1
    }

    /// Reports this instance's load to a caller if it differs significantly from the last report.
    mutating func reportLoad(on id: LinkID) {
        guard let reported: InstanceLoad? = links.readValue(id, { $0.sentVerdicts.map(\.load) }),
            InstanceLoad.differsSignificantly(flows: flows.count, from: reported)
        else { return }
        sendPortVerdicts(on: id)
    }

    /// Stores the load that a callee's instance reports.
    mutating func handleLoadReport(_ load: InstanceLoad?, on id: LinkID) {
        guard let load, let link = links[id] else { return }
        links[id]?.route.reportedLoad = (load, max(0, Int(load.flows) - link.flows.count), now.monotonic)
    }
}

extension Limits {
    /// A reset within this time, before any response, counts as a failure of the instance.
    package static let instanceEarlyEnd = MonotonicTime.Duration.seconds(2)
}
