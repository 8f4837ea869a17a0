// The buffer limits of the connections to neighbours, and the parsing of their addresses.

import Identity
import NIOCore
import NodeLogic
import Primitives
import SidecarProtocol
import Transport
import Workloads

extension NeighbourConnections {
    static let waterMark = ChannelOptions.Types.WriteBufferWaterMark(
        low: Limits.neighbourQueueBytesMaximum / 2, high: Limits.neighbourQueueBytesMaximum)

    static func parseEndpoint(_ text: String) -> Endpoint? {
        guard let (host, port) = splitHostAndPort(text) else { return nil }
        return (try? SocketAddress(ipAddress: host, port: port)).flatMap { Endpoint($0) }
    }

    static func splitHostAndPort(_ text: String) -> (host: String, port: Int)? {
        guard let (host, port) = try? ConfigurationGrammar.parseHostAndPort(text, fix: "") else { return nil }
        return (host, Int(port))
    }
}
