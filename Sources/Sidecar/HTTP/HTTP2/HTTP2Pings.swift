// Lets a client's pings tell whether the program is alive, and not only its sidecar.

import NIOHTTP2
import Primitives

struct HTTP2Pings {
    /// When the program last sent something on a stream.
    var heardAt: MonotonicTime?
    private var waiting: [HTTP2PingData] = []

    /// gRPC clients also ping after each burst of data, to estimate the bandwidth. Forwarded to an instance that has sent nothing,
    /// those pings would make it end the connection.
    private static let freshness: MonotonicTime.Duration = .milliseconds(500)
    private static let waitingMaximum: Int = 64

    mutating func receive(
        _ data: HTTP2PingData, from caller: HTTP2Endpoint, _ pool: UpstreamPool, at now: MonotonicTime
    ) {
        if let heardAt, now - heardAt < Self.freshness { return caller.answerPing(data) }
        guard waiting.count < Self.waitingMaximum else { return }
        waiting.append(data)
        let busy: [HTTP2Endpoint] = pool.upstreams.compactMap(\.endpoint).filter { !$0.isIdle }
        for endpoint in busy.isEmpty ? [pool.current?.endpoint].compactMap({ $0 }) : busy { endpoint.probe() }
    }

    /// Answers the waiting pings once every probed instance has answered, or is gone.
    mutating func answer(to caller: HTTP2Endpoint, _ pool: UpstreamPool) {
        guard !waiting.isEmpty, !pool.upstreams.contains(where: { $0.endpoint?.isProbing == true }) else {
            return
        }
        for data in exchange(&waiting, with: []) { caller.answerPing(data) }
    }
}
