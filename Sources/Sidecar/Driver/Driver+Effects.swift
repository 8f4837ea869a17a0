// Carries out the core's effects.

import CLinuxShims
import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

extension Driver {
    func perform(_ effect: SidecarCore.Effect) {
        switch effect {
        case .register(let announcements, let certificates, let tombstone):
            topics.register(
                announcements: announcements, certificates: certificates, tombstone: tombstone)
        case .withdraw(let tombstone): topics.withdraw(tombstone: tombstone)
        case .subscribe(let topic): topics.subscribe(topic)
        case .unsubscribe(let topic): topics.unsubscribe(topic)
        case .renewCredential: requestCredential()
        case .persistAddresses(let bytes): persist(bytes)
        case .readPolicy(let bytes, let head): read(policy: bytes, as: head)
        case .persistPolicy(let bytes): keep(policy: bytes)
        case .tellNode(let message): topics.tell(message)
        case .answer(let query, let answer): reply(query, answer)
        case .lookUp(let host): lookUp(host)
        case .listen(let address, let port): listen(address, port)
        case .unlisten(let address, let port): unlisten(address, port)
        case .dial(let link, let target): dial(link, target)
        case .askForCall(let link, let target): askForCall(link, target)
        case .callBack(let number, let places): connect(to: places, number, .calledBack)
        case .closeLink(let link, let reason):
            awaitedCalls = awaitedCalls.filter { $0.value.link != link }
            links.removeValue(forKey: link)?.close(reason)
        case .send(let link, let frame): send(frame, on: link)
        case .openStream(let flow, let link, let open, let permit): openStream(flow, link, open, permit)
        case .offerStream(let flow, let link, let open, let permit): offerStream(flow, link, open, permit)
        case .joinStream(let flow): joinStream(flow)
        case .deliver(let flow, let source, let localSource, let port, let permit):
            deliver(flow, to: port, by: routes(to: port, from: source, or: localSource), permit)
        case .deliverClient(let flow, let client, let port, let permit):
            deliver(flow, to: port, by: routes(to: port, of: client), permit)
        case .cut(let flow, let reason):
            cut(flow, reason)
            note(cut: reason)
        case .allowEgress(let endpoint, let until): allowEgress(endpoint, until)
        case .revokeEgress(let endpoint): revokeEgress(endpoint)
        case .allowEgressRange(let range, let until): allowEgress(range, until)
        case .revokeEgressRange(let range): revokeEgress(range)
        case .openPortProxy(let rules): openPortProxy(rules)
        case .findPorts: findPorts()
        case .probe(let port): probe(port)
        case .sayWhenSeen(let link): feed(.portsSeen(link))
        case .releaseDial(let dial): releaseDial(dial)
        case .replicaUp(let replica): state?.send(.replicaUp(replica))
        case .replicaDown(let replica): state?.send(.replicaDown(replica))
        case .replicated(let message, let replica): state?.send(.received(message, from: replica))
        case .record(let record):
            note(record)
            if drain != nil { noteLoss(record) }
            metrics.count(record)
            records.append(record)
            spans?.append(record)
            // Sent before the workload has its answer: its exit may be the next event that the launcher sees.
            if let failure = record.refusalMessage { tellLauncher(.refused(failure)) }
        case .log(let level, let text): logger.log(level: Logger.Level(level), "\(text)")
        case .stopped: stopped()
        }
    }

    /// Written whole or not at all, before whatever follows.
    func persist(_ addresses: [UInt8]) {
        do {
            try FileBytes.replace(
                instanceDirectory + "/" + MeshPaths.addressesName, with: addresses, isDurable: false)
        } catch {
            // A replacement of this sidecar couldn't know the addresses that its workload holds.
            logger.error("addresses not saved, a replaced sidecar will give others: \(error)")
        }
    }

    private func lookUp(_ host: String) {
        resolver.lookUp(host, usesSearchList: core.usesSearchList(for: host)) { [unowned self] in
            feed(.lookedUp(host, $0))
        }
    }

    private func reply(_ query: QueryID, _ answer: NameAnswer) {
        switch answer {
        case .relay(let name, let type):
            resolver.records(of: name, type: type) { [unowned self] in names.answer(query, $0) }
        case .reverse(let address, let name, let type, let scopes):
            resolver.records(of: address, name: name, type: type, in: scopes) { [unowned self] in
                names.answer(query, $0)
            }
        default: names.answer(query, answer)
        }
    }

    private func send(_ frame: ControlFrame, on link: LinkID) {
        guard let link = links[link] else { return }
        if case .reset(let stream, let reason) = frame {
            link.reset(stream, reason)
        } else {
            link.send(frame)
        }
    }

    // MARK: Listeners

    private func listen(_ address: IPAddress, _ port: ServicePort) {
        // A gateway has no network.
        guard let network else { return }
        if Endpoint(address, port.port) == range.state {
            startState()
            return listenForState()
        }
        if network.datapath == .slirp { return listenInStack(address, port) }
        do {
            switch port.protocol {
            case .tcp: try listeners.listen(Endpoint(address, port.port))
            case .udp: try listenForDatagrams(Endpoint(address, port.port))
            }
        } catch {
            logger.error("no listener for a peer: \(error)")
        }
    }

    private func unlisten(_ address: IPAddress, _ port: ServicePort) {
        guard !isGateway else { return }
        if network?.datapath == .slirp { return unlistenInStack(address, port) }
        switch port.protocol {
        case .tcp: listeners.unlisten(Endpoint(address, port.port))
        case .udp: datagramListeners.removeValue(forKey: Endpoint(address, port.port))?.close()
        }
    }
}
