// The port on which this host accepts connections from other hosts, and the `listen` entry for it in the node's config file.

import Glibc
import HostSupport
import Identity
import Primitives
import SidecarProtocol
import SystemIO
import Workloads

struct NodeListeningPort {
    let port: UInt16
    private let file: String
    /// The `listen` value to write, or nil if the config file already has a `listen` entry for a non-loopback address.
    private let listen: String?

    /// - Parameter desired: the port to use if the config file has none, or nil for the first free port.
    init(_ paths: MeshPaths, desired: UInt16?) throws(CommandError) {
        file = paths.nodeConfigurationFile
        let configuration = try NodeConfigFile.readConfiguration(from: file)
        let ports = configuration.listen.compactMap { (text: String) -> UInt16? in
            guard let (host, port) = try? ConfigurationGrammar.parseHostAndPort(text, fix: "") else {
                return nil
            }
            return host.hasPrefix("127.") || host == "::1" ? nil : port
        }
        if let port = ports.first {
            self.port = port
            listen = nil
            return
        }
        port = desired ?? NodeListeningPort.firstFree
        listen = try NodeListeningPort.listenAddress(port)
    }

    /// The default port, or the next free one, because each user of a machine may run a separate mesh.
    private static var firstFree: UInt16 {
        let usual = JoinToken.Address.usualPort
        return (usual..<usual + 100).first { (try? listenAddress($0)) != nil } ?? usual
    }

    /// Checks that `port` can be bound, and returns its wildcard listen address: dual-stack, or IPv4 only if the kernel lacks IPv6.
    static func listenAddress(_ port: UInt16) throws(CommandError) -> String {
        var code: Int32 = 0
        for (address, text) in [(IPAddress(high: 0, low: 0), "[::]"), (IPAddress(v4: 0), "0.0.0.0")] {
            code = tryBind(Endpoint(address, port))
            if code == 0 { return "\(text):\(port)" }
            if code == EADDRINUSE || code == EACCES { break }
        }
        let fix =
            port == JoinToken.Address.usualPort
            ? "choose another port, such as --port 7401" : "choose another port with --port"
        throw CommandError(
            code == EADDRINUSE
                ? "port \(port)/tcp of this host is in use by another program"
                : "cannot listen on port \(port)/tcp of this host: \(errorText(code))", fix: fix)
    }

    private static func tryBind(_ endpoint: Endpoint) -> Int32 {
        let socket = Socket.makeBound(to: endpoint, isBlocking: true) { Socket.set(.reuseAddress, on: $0) }
        guard let socket else { return errno }
        close(socket)
        return 0
    }

    func saveListenAddressToNodeConfig(addingSeeds seeds: [String] = []) throws(CommandError) {
        try NodeConfigFile.add(listen: listen.map { [$0] } ?? [], seeds: seeds, to: file)
    }
}
