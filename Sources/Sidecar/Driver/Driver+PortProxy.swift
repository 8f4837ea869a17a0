// Published ports: sockets that the launcher opened, or this sidecar where a reload names new ones.

import CLinuxShims
import Glibc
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
    /// The launcher hands over a socket that it opened for a line of `publish`.
    func published(_ socket: Int32?) {
        guard let socket else { return }
        publishedSockets.append(socket)
    }

    /// Whether the launcher opens and closes the host's ports on request, so that low ones need no new start. A launcher of 0.2.0
    /// hands the sites' ports over at the start instead.
    var asksForPorts: Bool {
        isGateway || workload == .sites && publishedSockets.isEmpty
    }

    func openPortProxy(_ rules: PortProxyRules) {
        // Most workloads publish nothing: no thread and no tables for them.
        guard portProxy != nil || !rules.entries.isEmpty else { return }
        let lines = rules.entries.map(\.publication)
        // After the program's exit the rules still apply to open connections, but no port is opened.
        let isClosed: Bool = drain != nil && !isGateway
        let unused = asksForPorts && !isClosed ? keepPorts(of: lines) : []
        // Without a certificate the rules refuse every client, so clients wait in the kernel's queue.
        guard credentials != nil else { return }
        do {
            let portProxy = try self.portProxy ?? makePortProxy(isVeth: network?.datapath == .veth)
            self.portProxy = portProxy
            let sockets: [Int32] = lines.map { line in
                guard !isClosed else {
                    return closedPorts.first { $0.line.hasSocket(of: line) }?.socket ?? -1
                }
                return asksForPorts ? gatewaySockets.socket(of: line) : publishedSocket(for: line)
            }
            portProxy.use(rules, takeDatagramSockets(lines, sockets), closing: unused)
        } catch {
            logger.error("published ports can't be served: \(error)")
        }
    }

    /// Frees the host's ports for the program's successor.
    func closePublishedPorts() {
        guard let portProxy else { return }
        gatewaySockets.stopAsking()
        for line in core.portProxyRules.entries.map(\.publication) where line.port.protocol == .tcp {
            let socket: Int32? =
                asksForPorts ? gatewaySockets.socket(of: line) : publishedSockets.first(where: line.isServed)
            if let socket { closedPorts.append((line, socket)) }
        }
        for id in clients.keys.sorted() { (flows[id] as? any Association)?.expire() }
        for socket in publishedDatagrams.keys {
            socketEvents.unwatch(socket)
            close(socket)
        }
        publishedDatagrams = [:]
        portProxy.closePorts()
    }

    private func makePortProxy(isVeth: Bool) throws(SystemError) -> PortProxy {
        let bound = NIOLoopBound(self, eventLoop: loop)
        let loop = self.loop
        let logger = self.logger
        let portProxy = try PortProxy(
            sockets: sockets, isVeth: isVeth, servesSites: core.configuration.workload == .sites,
            substitutes: substitutes,
            descriptorsMaximum: counters.descriptorsMaximum,
            log: { logger.warning("\($0)") },
            report: { reports, arrivals in
                loop.execute {
                    if !reports.isEmpty { bound.value.feed(.cameToPortProxy(reports)) }
                    for arrival in arrivals { bound.value.arrived(arrival) }
                }
            })
        if workloadProcess != nil {
            // Ports that are published later: what is left of the time in which the program may still be starting.
            let left = UInt64(max(0, (startTimeout - .now()).nanoseconds))
            portProxy.programRuns(timeout: MonotonicTime.current() + .init(nanoseconds: left))
        }
        return portProxy
    }

    /// Why a new configuration can't be applied: a port that this host refuses.
    func publishingProblem(_ configuration: WorkloadConfiguration) -> String? {
        if isGateway, !configuration.isGateway {
            return
                "publish: a launch without a program needs ports that all name a workload, as in 80:web:8080"
        }
        guard network != nil, !asksForPorts, drain == nil else { return nil }
        for publication in configuration.publish where publishedSocket(for: publication) < 0 {
            return
                "publish \(publication.spelling): port \(publication.port) of this host can't be opened; a port below "
                + "1024 needs a new start, and any other is taken (ss -lnp sport = :\(publication.port.port))"
        }
        return nil
    }

    /// Returns -1, and logs why, if the host refuses the socket.
    private func publishedSocket(for publication: Publication) -> Int32 {
        if let known = publishedSockets.first(where: { publication.isServed(by: $0) }) { return known }
        let address = publication.address?.bytes ?? []
        let isStream: Int32 = publication.port.protocol == .tcp ? 1 : 0
        let socket = mesh_publish(address, address.count, publication.port.port, isStream)
        guard socket >= 0 else {
            logger.error("\(publication.spelling) isn't published: \(SystemError("bind"))")
            return -1
        }
        publishedSockets.append(socket)
        return socket
    }
}

extension Publication {
    fileprivate func isServed(by socket: Int32) -> Bool {
        let type = Socket.value(.general(SO_TYPE), of: socket)
        guard let local = Socket.localEndpoint(of: socket), local.port == port.port,
            (type == Int32(SOCK_STREAM.rawValue)) == (port.protocol == .tcp)
        else { return false }
        let isAny = local.address.high == 0 && local.address.low == 0
        return address.map { $0 == local.address } ?? isAny
    }
}
