// Configuration reload while flows are open.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Applies a new configuration. The caller has already checked that none of the changed keys requires a restart.
    mutating func adopt(_ configuration: WorkloadConfiguration) {
        let announcedBefore = (self.configuration.serves, self.configuration.servesDetectedPorts)
        let wasServer = self.configuration.isServer
        let wasUnrecordable = isUnrecordable
        authorizer.adopt(configuration)
        redecide()
        adoptEgress(of: configuration)
        if isUnrecordable != wasUnrecordable { updateEgressForRecording() }
        dropUncalled()
        changeInterests()
        openCallees()
        downPorts.formIntersection(serves)
        startingPorts = startingPorts.filter { serves.contains($0.key) }
        sendAllVerdicts()
        if announcedBefore != (configuration.serves, configuration.servesDetectedPorts) { register() }
        if !wasServer, lacksTopic { renewalDue() }
        updateChannels()
        requestPortScan()
    }

    /// Whether this server's certificate lacks its service topic. This happens if the workload served no ports when the
    /// certificate was issued.
    private var lacksTopic: Bool {
        guard configuration.isServer, configuration.isNamed, let credential else { return false }
        return !credential.certificate.topics.contains(TopicName.service(configuration.workload))
    }

    private mutating func dropUncalled() {
        let interests = interests
        for name in callees.keys.sorted() where interests[name] == nil {
            guard let callee = callees[name] else { continue }
            for flow in callee.waiting { cut(flow, .policy, notifyPeer: false) }
            for (address, ports) in listeners(of: callee) {
                changeListeners(at: address, from: ports, to: [])
            }
            for query in callee.queries {
                queries[query] = nil
                timers.remove(.query(query))
                effects.append(.answer(query, .nameError))
            }
            if let topic = callee.topic { effects.append(.unsubscribe(topic)) }
            for instance in callee.providers.keys {
                timers.remove(.redial(name, instance))
                timers.remove(.call(name, instance))
            }
            timers.remove(.discoveryGrace(name))
            timers.remove(.question(name))
            for subset in [nil] + callee.routes.subsets.keys.map(Optional.init) {
                timers.remove(.successor(name, subset))
            }
            releaseDials(to: callee)
            callees[name] = nil
            for link in callee.sessions + callee.providers.values.compactMap(\.link) { releaseLink(link) }
        }
    }

    /// Closes a session that this sidecar no longer needs, unless the peer calls through it or it carries channels.
    private mutating func releaseLink(_ id: LinkID) {
        guard let link = links[id] else { return }
        let hasChannels = link.flows.values.contains { flows[$0]?.port == .channels }
        if link.interest == nil, !hasChannels { close(id, .finished) }
    }

    private mutating func changeInterests() {
        for (name, interest) in interests {
            guard let callee = callees[name], callee.interest != interest else { continue }
            callees[name]?.interest = interest
            for link in callee.sessions { effects.append(.send(link, .calls(interest))) }
        }
    }
}
