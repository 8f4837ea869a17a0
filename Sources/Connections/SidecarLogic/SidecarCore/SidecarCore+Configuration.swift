// Configuration reload while flows are open.

import Identity
import Primitives
import SidecarProtocol
import Workloads

extension SidecarCore {
    /// Applies a new configuration, which must not differ from the current one in a key that requires a restart.
    mutating func applyConfiguration(_ configuration: WorkloadConfiguration) {
        let announcedBefore = (
            self.configuration.serves, self.configuration.servesDetectedPorts, isOfferedToPools
        )
        let wasServer = self.configuration.isServer
        let wasUnrecordable = isBlockedByRecordQueue
        authorizer.setConfiguration(configuration)
        reauthorizeFlows()
        applyEgressRules(of: configuration)
        if isBlockedByRecordQueue != wasUnrecordable { updateWhetherNewEgressIsAllowed() }
        removeUnconfiguredCallees()
        notifyCalleesOfChangedCalledPorts()
        followNamedPools()
        setUpCalleeAddressesAndListeners()
        downPorts.formIntersection(servedPorts)
        startingPorts = startingPorts.filter { servedPorts.contains($0.key) }
        sendPortVerdictsToAllCallers()
        if announcedBefore != (configuration.serves, configuration.servesDetectedPorts, isOfferedToPools) {
            registerWithNode()
        }
        if !wasServer, certificateLacksServiceTopic { requestCertificateRenewal() }
        updateSubscriberDiscoveryTopics()
        requestPortScan()
    }

    /// Whether the workload is a server, but its certificate doesn't allow it to advertise its service for discovery. This
    /// happens if the workload served no ports when the certificate was issued.
    private var certificateLacksServiceTopic: Bool {
        guard configuration.isServer, configuration.isNamed, let credential else { return false }
        return !credential.certificate.topics.contains(TopicName.serviceTopic(for: configuration.workload))
    }

    private mutating func removeUnconfiguredCallees() {
        let interests = calledPorts
        for name in callees.keys.sorted() where interests[name] == nil {
            guard let callee = callees[name] else { continue }
            for flow in callee.waiting { cutFlow(flow, reason: .policy, notifyPeer: false) }
            for (address, ports) in listeners(of: callee) {
                openAndCloseListeners(at: address, from: ports, to: [])
            }
            for query in callee.queries {
                queries[query] = nil
                timers.remove(.query(query))
                effects.append(.answer(query, .nameError))
            }
            if let topic = callee.topic { effects.append(.unsubscribe(topic)) }
            if callee.isWanted { setSubscription(to: name, isWanted: false) }
            for instance in callee.providers.keys {
                timers.remove(.redial(name, instance))
                timers.remove(.call(name, instance))
            }
            timers.remove(.discoveryGrace(name))
            timers.remove(.question(name))
            for subset in [nil] + callee.routes.subsets.keys.map(Optional.init) {
                timers.remove(.successor(name, subset))
            }
            resumeAllPausedAttempts(to: callee)
            callees[name] = nil
            for link in callee.sessions + callee.providers.values.compactMap(\.link) {
                closeLinkIfUnused(link)
            }
        }
    }

    /// Closes a session that this sidecar no longer needs. The session stays open if the peer uses it to call this workload, or
    /// if it carries pub/sub messages.
    private mutating func closeLinkIfUnused(_ id: LinkID) {
        guard let link = links[id] else { return }
        let hasChannels = link.flows.values.contains { flows[$0]?.port == .channels }
        if link.interest == nil, !hasChannels { closeSession(id, .finished) }
    }

    private mutating func notifyCalleesOfChangedCalledPorts() {
        for (name, interest) in calledPorts {
            guard let callee = callees[name], callee.interest != interest else { continue }
            callees[name]?.interest = interest
            for link in callee.sessions { effects.append(.send(link, .calls(interest))) }
        }
    }
}
