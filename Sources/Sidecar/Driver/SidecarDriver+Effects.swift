// Dispatches the effects of the sidecar core to the driver's components.

import Identity
import Logging
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

extension SidecarDriver {
    func perform(_ effect: SidecarCore.Effect) {
        switch effect {
        case .register(let announcements, let certificates, let tombstone):
            node.client.register(
                announcements: announcements, certificates: certificates, tombstone: tombstone)
        case .withdraw(let tombstone): node.client.withdrawAnnouncements(tombstone: tombstone)
        case .subscribe(let topic): node.client.subscribe(topic)
        case .unsubscribe(let topic): node.client.unsubscribe(topic)
        case .renewCredential: identity.requestCredential()
        case .persistAddresses(let bytes): files.saveVirtualAddressTable(bytes)
        case .persistForeignAddresses(let bytes):
            files.saveVirtualAddressTable(bytes, named: ForeignAddressTable.fileName)
        case .tellNodeOfPool(let message): node.client.sendPoolMessage(message)
        case .trustPool(let pool, let bundle): sessions.pools.bundles[pool] = bundle
        case .readPolicy(let bytes, let head): files.parseInBackground(policy: bytes, as: head)
        case .persistPolicy(let bytes): files.scheduleSave(policy: bytes)
        case .tellNode(let message): node.client.sendPolicyMessage(message)
        case .answer(let query, let answer): dns.reply(query, answer)
        case .lookUp(let host): dns.lookUpWithHostResolver(host)
        case .listen(let address, let port): dials.listenOnVirtualIP(address, port: port)
        case .unlisten(let address, let port): dials.stopListening(onVirtualIP: address, port: port)
        case .dial(let link, let target): sessions.dial(link, target)
        case .askForCall(let link, let target): sessions.requestReverseConnection(forLink: link, from: target)
        case .callBack(let number, let endpoints):
            sessions.openReverseConnection(to: endpoints, callbackID: number, path: .calledBack)
        case .closeLink(let link, let reason): sessions.closeLink(link, reason: reason)
        case .send(let link, let frame): sessions.send(frame, on: link)
        case .openStream(let flow, let link, let open, let permit):
            router.openStream(flow, link, open, permit)
        case .offerStream(let flow, let link, let open, let permit):
            router.offerFlowOnNewStream(flow, link, open, permit)
        case .joinStream(let flow): router.attachFlowToAcceptingInstance(flow)
        case .balancing(let effect): getOrCreateHTTPService().balanced.perform(effect)
        case .deliver(let flow, let source, let localSource, let port, let permit):
            router.connectInboundFlow(
                flow, to: port,
                via: router.workloadRoutes(to: port, from: source, fallbackSource: localSource), permit)
        case .deliverClient(let flow, let client, let port, let permit):
            router.connectInboundFlow(
                flow, to: port, via: router.workloadRoutes(to: port, forOutsideClient: client), permit)
        case .cut(let flow, let reason):
            router.tearDownFlow(flow, reason: reason)
            cuts.recordLatencyOfCurrentCut(reason: reason)
        case .allowEgress(let endpoint, let until): tap.allowEgress(endpoint, until)
        case .revokeEgress(let endpoint): tap.revokeEgress(endpoint)
        case .allowEgressRange(let range, let until): tap.allowEgress(range, until: until)
        case .revokeEgressRange(let range): tap.revokeEgress(to: range)
        case .openPortProxy(let rules): ports.apply(rules)
        case .findPorts: program.reportListeningPorts()
        case .probe(let port): program.reportWhetherPortIsOpen(port)
        case .sayWhenSeen(let link): submitToCore(.portsSeen(link))
        case .releaseDial(let dial): dials.resumeHeldConnectAttempt(dial)
        case .replicaUp(let peer): replica.state?.send(.replicaUp(peer))
        case .replicaDown(let peer): replica.state?.send(.replicaDown(peer))
        case .replicated(let message, let peer): replica.state?.send(.received(message, from: peer))
        case .record(let record):
            cuts.recordFlowClose(record)
            if drainer.isDraining { drainer.recordLossIfFlowWasReset(record) }
            recorder.append(record)
            // Report the refusal immediately, because the workload may exit as soon as it sees the refusal.
            if let failure = record.refusalMessage { launcher.send(.refused(failure)) }
        case .log(let level, let text): logger.log(level: Logger.Level(level), "\(text)")
        case .stopped: flushAndExit()
        }
    }
}
