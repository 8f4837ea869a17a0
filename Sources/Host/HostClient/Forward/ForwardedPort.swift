// A port forwarding rule such as `15432:db:5432`: a local port, and the workload port that it leads to.

import CLinuxShims
import Glibc
import HostSupport
import Identity
import Primitives
import Workloads

package struct ForwardedPort: Equatable {
    package let callee: PeerName
    package let calleePort: UInt16
    /// The listening address on this host.
    package let address: IPAddress
    /// The local port; nil to use the first free port, counting up from the callee's port.
    fileprivate(set) var port: UInt16?

    /// Parses `[[ADDRESS:]PORT:]NAME:PORT`.
    ///
    /// - Parameters:
    ///   - namespace: the namespace to assume if NAME has none.
    ///   - ownPool: the pool whose name means the local workloads.
    package init(parsing text: String, namespace: String, ownPool: PoolName? = nil) throws(CommandError) {
        let wrong = CommandError(
            "\"\(text)\" does not specify a valid port to forward",
            fix:
                "write db:5432, 15432:db:5432 or 127.0.0.1:15432:db:5432 (local port, "
                + "workload, workload port)",
            exitCode: 64)
        var parts = text.split(separator: ":", omittingEmptySubsequences: false).map(String.init)
        guard parts.count > 1, !parts.contains("") || text.hasPrefix("[") else { throw wrong }
        let target = parts.suffix(2).joined(separator: ":")
        guard
            case .workload(let callee, let port)? = try? ExplainDestination(
                parsing: target, namespace: namespace, ownPool: ownPool)
        else { throw wrong }
        guard port.protocol == .tcp else {
            throw CommandError("\(target) is UDP", fix: "only TCP ports can be forwarded", exitCode: 64)
        }
        self.callee = callee
        calleePort = port.port
        parts.removeLast(2)
        guard let last = parts.last else {
            address = ForwardedPort.loopback
            self.port = nil
            return
        }
        // The remainder has the syntax of `publish`.
        let hasPort = last.utf8.allSatisfy { (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) }
        let place = (hasPort ? parts : parts + ["\(port.port)"]).joined(separator: ":")
        guard let local = try? PortPublication(parsing: place), local.port == ServicePort(local.target, .tcp),
            local.callee == nil
        else {
            throw wrong
        }
        address = local.address ?? ForwardedPort.loopback
        self.port = hasPort ? local.port.port : nil
    }

    /// The callee's name in messages, which has three parts if the callee is in another pool.
    package var calleeName: String { callee.local?.name ?? callee.description }

    private static let loopback = IPAddress(v4: 0x7F00_0001)

    /// Returns the target, such as `db:5432`. The callee's namespace is omitted if it equals `namespace`.
    package func targetText(relativeTo namespace: String) -> String {
        "\(callee.text(relativeTo: namespace)):\(calleePort)"
    }
}

/// A forwarded port that is open.
package struct ForwardedPortListener {
    package let forwarded: ForwardedPort
    package let port: UInt16
    package let listener: Int32

    /// The local endpoint as text, such as `127.0.0.1:5432`.
    package var endpointText: String {
        forwarded.address.isIPv4 ? "\(forwarded.address):\(port)" : "[\(forwarded.address)]:\(port)"
    }

    package init(_ forwarded: ForwardedPort) throws(CommandError) {
        guard let wanted = forwarded.port else {
            (port, listener) = try ForwardedPortListener.listenOnFirstFreePort(forwarded)
            var settled = forwarded
            settled.port = port
            self.forwarded = settled
            return
        }
        self.forwarded = forwarded
        port = wanted
        listener = ForwardedPortListener.listen(forwarded.address, wanted)
        guard listener < 0 else { return }
        throw ForwardedPortListener.listenError(errno, forwarded, wanted)
    }

    private static func listen(_ address: IPAddress, _ port: UInt16) -> Int32 {
        mesh_publish(address.bytes, address.bytes.count, port, 1)
    }

    /// Listens on the first free port from the callee's port upward. If the user may not open a port below 1024, adds 8000, which
    /// turns 80 into 8080.
    private static func listenOnFirstFreePort(_ forwarded: ForwardedPort) throws(CommandError) -> (
        UInt16, Int32
    ) {
        var port = forwarded.calleePort
        while true {
            let listener = listen(forwarded.address, port)
            if listener >= 0 { return (port, listener) }
            switch errno {
            case EACCES where port < lowPorts: port += 8_000
            case EADDRINUSE where port < .max: port += 1
            case let code: throw listenError(code, forwarded, port)
            }
        }
    }

    private static let lowPorts: UInt16 = 1_024

    private static func listenError(_ code: Int32, _ forwarded: ForwardedPort, _ port: UInt16) -> CommandError
    {
        let target = "\(forwarded.calleeName):\(forwarded.calleePort)"
        let fix =
            switch code {
            case EADDRINUSE:
                "another program is using it (see `ss -lnp sport = :\(port)`); "
                    + "write just \(target) to use a free port"
            case EACCES: "only root may open ports below 1024; write \(UInt32(port) + 8_000):\(target)"
            case EADDRNOTAVAIL: "this host has no such address; see `ip addr`"
            default: "choose another port or address"
            }
        return CommandError(
            "cannot open port \(port) on \(forwarded.address): \(errorText(code))", fix: fix)
    }
}

extension ForwardedPortListener {
    /// Wraps a listener that isn't bound to a port of the host.
    package init(_ forwarded: ForwardedPort, listener: Int32) {
        self.forwarded = forwarded
        port = 0
        self.listener = listener
    }
}
