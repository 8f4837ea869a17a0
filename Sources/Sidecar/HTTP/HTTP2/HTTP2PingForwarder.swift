// Defers the acknowledgement of a client's HTTP/2 pings until the server has answered a ping too. The acknowledgement then shows
// that the program is alive, and not just its sidecar.

import NIOHTTP2
import Primitives

struct HTTP2PingForwarder {
    /// When the program last sent something on a stream.
    var heardAt: MonotonicTime?
    private var waiting: [HTTP2PingData] = []

    /// For this long after the program last sent data, pings are acknowledged without pinging the servers. gRPC clients ping
    /// after each burst of data to estimate bandwidth. A server that has sent nothing would close the connection if it got all
    /// those pings.
    private static let freshness: MonotonicTime.Duration = .milliseconds(500)
    private static let waitingMaximum: Int = 64

    mutating func handleCallerPing(
        _ data: HTTP2PingData, from caller: HTTP2Connection, upstreams pool: UpstreamPool,
        at now: MonotonicTime
    ) {
        if let heardAt, now - heardAt < Self.freshness { return caller.answerPing(data) }
        guard waiting.count < Self.waitingMaximum else { return }
        waiting.append(data)
        let busy: [HTTP2Connection] = pool.upstreams.compactMap(\.endpoint).filter { !$0.isIdle }
        for endpoint in busy.isEmpty ? [pool.current?.endpoint].compactMap({ $0 }) : busy {
            endpoint.sendLivenessPing()
        }
    }

    /// Acknowledges the waiting pings once every probed instance has responded or disconnected.
    mutating func acknowledgePingsIfProbesFinished(to caller: HTTP2Connection, upstreams pool: UpstreamPool) {
        guard !waiting.isEmpty, !pool.upstreams.contains(where: { $0.endpoint?.isProbing == true }) else {
            return
        }
        for data in exchange(&waiting, with: []) { caller.answerPing(data) }
    }
}
