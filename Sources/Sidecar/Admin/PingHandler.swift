import Identity
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Handles the ping routes. `POST /ping` reports the sidecar's view of another workload and the round-trip time to it. `POST
/// /ping/large` tests whether full-size packets arrive.
final class PingHandler {
    private static let pingTimeout = TimeAmount.seconds(4)
    private static let pongTimeout = TimeAmount.seconds(2)

    private let driver: SidecarDriver

    init(_ driver: SidecarDriver) { self.driver = driver }

    /// Handles `POST /ping`. The body names the target workload as `namespace/name`, or `pool/namespace/name`.
    func ping(_ body: [UInt8], _ answer: @escaping (AdminResponse) -> Void) {
        guard let name = Self.parsePeerName(in: body, answer) else { return }
        guard driver.stage == .ready, let view = driver.core.peerWorkloadStatus(of: name, at: Now.current())
        else {
            return answer(.text(409, "\(driver.workload) cannot ping \(name): same workload, or not ready"))
        }
        guard view.isCalled || view.session != nil else {
            return answer(
                .text(404, "\(name) is neither in the calls of \(driver.workload) nor connected to it"))
        }
        driver.submitToCore(.wanted(name))
        awaitSessionThenPing(with: name, until: .now() + Self.pingTimeout, answer)
    }

    /// Handles `POST /ping/large`. The body is the `namespace/name` of a workload with which this sidecar has a session.
    func handleLargePingRequest(_ body: [UInt8], _ answer: @escaping (AdminResponse) -> Void) {
        guard let name = Self.parsePeerName(in: body, answer) else { return }
        guard let id = driver.core.peerWorkloadStatus(of: name, at: Now.current())?.session?.link,
            let link = driver.sessions.links[id]
        else {
            return answer(.text(409, "\(driver.workload) has no session with \(name)"))
        }
        sendPing(on: link, isLarge: true) { roundTrip in
            answer(.json { $0.member("answered", roundTrip != nil) })
        }
    }

    /// Parses a workload name, or responds with status 400 and returns nil.
    private static func parsePeerName(in body: [UInt8], _ answer: (AdminResponse) -> Void)
        -> PeerName?
    {
        let text = String(decoding: body, as: UTF8.self)
        if let name = PeerName(written: text.split(separator: "/").joined(separator: "/")) { return name }
        answer(.text(400, "\"\(text.prefix(80))\" isn't namespace/name"))
        return nil
    }

    /// Waits until there is a session with `name` and the callee has sent its per-port access decisions, or until `deadline`.
    /// Then measures the round trip and responds.
    private func awaitSessionThenPing(
        with name: PeerName, until deadline: NIODeadline, _ answer: @escaping (AdminResponse) -> Void
    ) {
        let view = driver.core.peerWorkloadStatus(of: name, at: Now.current())
        let isComplete =
            view?.session != nil
            && (view?.outbound != nil && view?.isSettled == true || view?.isCalled == false)
        guard !isComplete, .now() < deadline, driver.stage == .ready else {
            return measureRoundTrip(name, answer)
        }
        let bound = NIOLoopBound((self, answer), eventLoop: driver.loop)
        driver.loop.scheduleTask(in: .milliseconds(2)) {
            bound.value.0.awaitSessionThenPing(with: name, until: deadline, bound.value.1)
        }
    }

    private func measureRoundTrip(_ name: PeerName, _ answer: @escaping (AdminResponse) -> Void) {
        let view = driver.core.peerWorkloadStatus(of: name, at: Now.current())
        guard let id = view?.session?.link, let link = driver.sessions.links[id] else {
            return answer(pingResponse(name, roundTrip: nil))
        }
        // Ping the other instances without waiting. Their round-trip times appear in later responses.
        for other in view?.instances ?? [] where other.link != id {
            driver.sessions.links[other.link]?.ping { _ in }
        }
        sendPing(on: link, isLarge: false) { [unowned self] in answer(pingResponse(name, roundTrip: $0)) }
    }

    /// Pings the peer on `link`. Calls `answered` exactly once, with the round-trip time, or with nil if the ping fails or times out.
    private func sendPing(
        on link: PeerLink, isLarge: Bool, _ answered: @escaping (MonotonicTime.Duration?) -> Void
    ) {
        var isAnswered = false
        let finish = { (roundTrip: MonotonicTime.Duration?) in
            guard !isAnswered else { return }
            isAnswered = true
            answered(roundTrip)
        }
        link.ping(isLarge: isLarge, finish)
        let bound = NIOLoopBound(finish, eventLoop: driver.loop)
        driver.loop.scheduleTask(in: isLarge ? Self.pingTimeout : Self.pongTimeout) { bound.value(nil) }
    }

    private func pingResponse(_ name: PeerName, roundTrip: MonotonicTime.Duration?) -> AdminResponse {
        let view = driver.core.peerWorkloadStatus(of: name, at: Now.current())
        let link = view?.session.flatMap { driver.sessions.links[$0.link] }
        return .json { json in
            json.member("from", driver.workload.description)
            json.member("to", name.description)
            json.member("called", view?.isCalled ?? false)
            json.member("state", view?.state ?? "unknown")
            if let problem = view?.problem { json.member("problem", problem) }
            json.member("announced_at", strings: (view?.endpoints ?? []).map(\.description))
            json.member("endpoint", link?.remoteEndpoint?.description)
            json.member(
                "unsealed",
                view?.isCalled == true && driver.network?.datapath == .veth && link?.canPassSockets == true)
            if let session = view?.session { Self.write(session, link, to: &json) }
            if let roundTrip { json.member("round_trip_us", roundTrip.nanoseconds / 1000) }
            if let outbound = view?.outbound {
                json.member("verdicts", array: outbound) { Self.write($1, to: &$0) }
            }
            json.member("accepts", array: view?.inbound ?? []) { Self.write($1, to: &$0) }
            if let view, view.isCalled { writeAllInstances(of: view, to: &json) }
        }
    }

    private static func write(
        _ session: PeerWorkloadStatus.SessionStatus, _ link: PeerLink?, to json: inout JSONWriter
    ) {
        json.member("session") { json in
            json.member("handshake", "Noise_XK_25519_ChaChaPoly_SHA256")
            json.member("key_agreement", link?.isHybrid == true ? "X25519+ML-KEM-768" : "X25519")
            json.member("dialled_by", session.isInitiator ? "self" : "peer")
            json.member("path", session.path.rawValue)
            json.member("obstacle", session.obstacle)
            json.member("age_ms", session.age.milliseconds)
            json.member("flows", session.flowCount)
            json.member("head_equal", session.isHeadEqual)
            json.member("peer_instance", session.certificate.instance?.description)
            json.member("peer_version", session.certificate.workloadVersion)
            json.member("peer_certificate_not_after", session.certificate.notAfter.rfc3339)
        }
    }

    private static func write(_ port: PeerWorkloadStatus.PortAccess, to writer: inout JSONWriter) {
        writer.writeObject {
            $0.member("port", port.port.port)
            $0.member("protocol", port.port.protocol.description)
            $0.member("verdict", port.verdict.name)
            $0.member("rule", port.rule)
        }
    }

    /// Writes all of the callee's instances for `mesh ping`, including those that receive no connections.
    private func writeAllInstances(of view: PeerWorkloadStatus, to json: inout JSONWriter) {
        json.member("instances", array: view.instances) { writer, known in
            writer.writeObject {
                StatusHandler.writeInstance(known, to: &$0)
                if let roundTrip = driver.sessions.links[known.link]?.roundTrip {
                    $0.member("round_trip_us", roundTrip.nanoseconds / 1000)
                }
            }
        }
        json.member("unconnected", array: view.unconnected) { writer, known in
            writer.writeObject {
                $0.member("instance", known.instance.description)
                $0.member("host", known.host)
                $0.member("zone", known.zone?.name)
                $0.member("version", known.version)
                $0.member("why", known.why)
            }
        }
    }
}
