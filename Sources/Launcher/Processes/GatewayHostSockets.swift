// The host sockets of a gateway (a launch without a program) or of the HTTPS site server. A sidecar can't bind the host's ports
// below 1024, so the launcher opens and closes these sockets at the sidecar's request. The sockets stay open while the sidecar is
// replaced.
//
// `mesh forward` opens its own sockets instead, and sends each one with its `publish` entry to the launcher's standard input,
// which is a socket. The launcher sends back one byte when it is ready, and one for each client that wasn't served. The launch
// exits when `mesh forward` closes its end of that socket.

import Glibc
import Primitives
import SystemIO
import Workloads

struct GatewayHostSockets {
    private var sockets: [(line: PortPublication, descriptor: Int32)]
    /// The socket to the process that started this launcher with `--forward`, normally `mesh forward`; otherwise -1.
    let channel: Int32
    /// The path of the file that reports the latest bind results to the runner; nil unless this is a host's gateway.
    private let file: String?
    private var tried: [GatewayPortStatus] = []
    private var lines: [PortPublication] = []

    init(_ plan: LaunchPlan) {
        let lines = plan.configuration.isGateway ? plan.configuration.publish : []
        sockets = zip(lines, plan.published).map { ($0, $1) }
        channel = lines.contains(where: \.isForwarded) ? STDIN_FILENO : -1
        file =
            plan.configuration.workload == .gateway
            ? plan.instanceDirectory + "/" + GatewayPortStatus.fileName : nil
        if channel >= 0 { FileDescriptorCleanup.makeNonBlocking(channel) }
    }

    /// Sends the sidecar the socket for a `publish` entry, binding the socket first if necessary. If binding fails, sends the
    /// error instead. `mesh forward` supplies its own sockets, so in that case nothing is sent until the socket has arrived.
    mutating func sendPublishedPortSocket(for line: PortPublication, to sidecar: SidecarSupervisor) {
        if let known = sockets.first(where: { $0.line.sharesSocket(with: line) }) {
            return sidecar.sendToSidecar(.port(line, failure: 0), descriptors: [known.descriptor])
        }
        guard channel < 0 else { return }
        let socket = PublishedPortSockets.makeBoundSocket(for: line)
        let port = GatewayPortStatus(line, result: socket >= 0 ? 0 : errno)
        if !tried.contains(port) {
            saveBindResults(tried.filter { !$0.line.sharesSocket(with: line) } + [port])
        }
        guard socket >= 0 else { return sidecar.sendToSidecar(.port(line, failure: port.result ?? 0)) }
        sockets.append((line, socket))
        sidecar.sendToSidecar(.port(line, failure: 0), descriptors: [socket])
    }

    /// Rewrites the file that records the result of binding each published port. Call this after the instance's directory has
    /// been recreated.
    mutating func rewriteBindResultsFile() { saveBindResults(tried) }

    /// Closes all sockets except those of the `publish` entries in `lines`.
    ///
    /// - Returns: whether any previous entry was changed or removed.
    mutating func closeSockets(except lines: [PortPublication]) -> Bool {
        defer { self.lines = lines }
        saveBindResults(tried.filter { lines.contains(where: $0.line.sharesSocket) })
        sockets.removeAll { socket in
            guard !lines.contains(where: socket.line.sharesSocket) else { return false }
            close(socket.descriptor)
            return true
        }
        return !self.lines.allSatisfy(lines.contains)
    }

    private mutating func saveBindResults(_ ports: [GatewayPortStatus]) {
        tried = ports
        if let file {
            try? FileBytes.replace(file, with: CBOR.array(ports.map(\.item)).encoded(), isDurable: false)
        }
    }

    func notifyForwarderOfUnservedClient() { if channel >= 0 { UnixSocketPacket.send([1], to: channel) } }

    /// Receives the sockets that `mesh forward` has sent, and passes them to the sidecar. Returns false if `mesh forward` has exited.
    mutating func passForwardCommandSockets(to sidecar: SidecarSupervisor) -> Bool {
        while true {
            switch UnixSocketPacket.receive(from: channel) {
            case .nothing: return true
            case .end: return false
            case .packet(let packet):
                guard let socket = packet.descriptors.first,
                    let line = try? PortPublication(parsing: String(decoding: packet.bytes, as: UTF8.self))
                else { continue }
                sockets.append((line, socket))
                sendPublishedPortSocket(for: line, to: sidecar)
            }
        }
    }
}
