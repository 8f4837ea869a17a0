import Glibc
import Identity
import NIOCore
import Primitives
import ReplicatedState
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

/// Handles `GET /status`, which returns a summary of the sidecar's state.
struct StatusHandler {
    let driver: SidecarDriver

    func statusResponse() -> AdminResponse {
        let status = driver.core.status
        let credential = driver.identity.credentials?.current
        return .json { json in
            writeSidecarInfo(to: &json, credential)
            json.member("certificate") { writeCertificate(to: &$0, credential) }
            json.member("policy_head") { head in status.policy?.head.write(to: &head) }
            json.member("policy") { writePolicy(status.policy, to: &$0) }
            json.member("decision_epoch", driver.core.decisionEpoch.number)
            json.member("serves", strings: driver.core.servedPorts.map(\.description))
            for declared in [HTTPProtocol.http, .grpc]
            where driver.core.configuration.httpPorts.values.contains(declared) {
                let ports: [ServicePort] = driver.core.servedPorts.filter {
                    driver.core.configuration.httpProtocol(of: $0) == declared
                }
                json.member(declared == .http ? "http" : "grpc", strings: ports.map(\.description))
            }
            json.member("enforces_request_rules", true)
            json.member("knows_origins", true)
            json.member("peers", array: status.peers) { writer, peer in
                writer.writeObject { self.write(peer, to: &$0) }
            }
            json.member("calls", array: status.calls) { writer, call in
                writer.writeObject { Self.write(call, to: &$0) }
            }
            json.member("egress", strings: driver.core.configuration.egress.map(\.spelling))
            json.member("flows_open", status.flowCount)
            if let stateTrouble = driver.replica.stateTrouble {
                json.member("state_trouble") {
                    $0.member("kind", stateTrouble.kind.rawValue)
                    $0.member("stops", stateTrouble.makesStateUnavailable)
                    $0.member("text", stateTrouble.text)
                    $0.member("fix", stateTrouble.fix)
                }
            }
            driver.ports.writeStatus(to: &json)
            writePubSubPeers(to: &json)
            json.member("refusals", array: driver.core.refusals.sorted) { writer, refusal in
                writer.writeObject {
                    $0.member("tried", refusal.record.attempt?.name)
                    $0.member("rule", refusal.record.rule)
                    $0.member("count", refusal.count)
                    $0.member("last", refusal.last.rfc3339)
                }
            }
        }
    }

    private func writeSidecarInfo(to json: inout JSONWriter, _ credential: Credential?) {
        let uptime = MonotonicTime.current() - driver.startedAt.monotonic
        json.member("identity", credential?.certificate.identity?.description)
        json.member("workload", driver.workload.description)
        json.member("instance", driver.launch.instance.description)
        json.member("incarnation", driver.launch.incarnation)
        json.member("version", driver.core.configuration.effectiveVersion)
        json.member("datapath", driver.isBeside ? "beside" : driver.network?.datapath.rawValue)
        if driver.isBeside {
            json.member("unprotected", strings: StandaloneSidecarMode.unprotected)
            if let ports = driver.program.portsReachableWithoutSidecar() {
                json.member("exposed_ports", strings: ports.map(\.description))
            }
        }
        json.member("ready", driver.stage == .ready && driver.identity.hasValidCertificate)
        json.member("address", driver.core.ownAddress?.description)
        json.member("launcher_pid", getppid())
        // A gateway has no program, so report the sidecar's own PID as the workload's.
        if let process = driver.isGateway ? getpid() : driver.program.processID {
            json.member("workload_pid", process)
        }
        json.member("sidecar_pid", getpid())
        if let process = driver.replica.state?.processID { json.member("state_pid", process) }
        json.member("uptime_seconds", uptime.milliseconds / 1000)
    }

    private func writeCertificate(to json: inout JSONWriter, _ credential: Credential?) {
        guard let certificate = credential?.certificate else { return }
        json.member("not_after", certificate.notAfter.rfc3339)
        json.member("overdue", driver.core.isRenewalOverdue(at: Now.current().wall))
        json.member("renewal_problem", driver.core.renewalProblem)
        json.member("serial", certificate.serial)
        json.member("issuer", certificate.issuerKeyID.hex)
    }

    private func write(_ peer: MeshStatus.Peer, to json: inout JSONWriter) {
        let link = driver.sessions.links[peer.link]
        json.member("identity", driver.core.expectedIdentity(of: peer.workload).description)
        if let pool = peer.workload.pool { json.member("pool", pool.description) }
        json.member("state", peer.state)
        json.member("endpoint", link?.remoteEndpoint?.description)
        if peer.state == "connected" { json.member("path", peer.path.rawValue) }
        json.member("obstacle", peer.obstacle)
        json.member("flows", peer.flows)
        if link?.isBBRUnavailable == true { json.member("lacks_bbr", true) }
        if let roundTrip = link?.roundTrip { json.member("round_trip_us", roundTrip.nanoseconds / 1000) }
    }

    private static func write(_ call: MeshStatus.CalleeStatus, to json: inout JSONWriter) {
        json.member("target", call.target.description)
        json.member("address", call.address.description)
        json.member("state", call.state)
        json.member("verdicts", array: call.verdicts) { writer, verdict in
            writer.writeObject {
                $0.member("port", verdict.port.port)
                $0.member("protocol", verdict.port.protocol.description)
                $0.member("verdict", verdict.verdict.name)
                $0.member("rule", verdict.rule)
            }
        }
        json.member("instances", array: call.instances) { writer, known in
            writer.writeObject { Self.writeInstance(known, to: &$0) }
        }
    }

    private func writePolicy(_ status: MeshStatus.Policy?, to json: inout JSONWriter) {
        guard let status else { return }
        json.member("mode", status.mode?.name)
        json.member("rules", status.ruleCount)
        json.member("conflict", status.isFrozen)
        json.member("behind", status.isBehind)
        json.member("revoked", status.isOwnRevoked)
        json.member("freshness", status.asksForBeacons)
        if status.asksForBeacons {
            let left = status.freshUntil.map { ($0 - MonotonicTime.current()).milliseconds } ?? 0
            json.member("fresh_for_ms", left)
        }
        guard let change = driver.cuts.policyChange else { return }
        json.member("change") { json in
            change.head.write(to: &json)
            json.member("boottime_ns", change.adoptedAt.nanoseconds)
            json.member("flows_cut", change.flowCount)
            json.member("last_cut_us", change.duration.nanoseconds / 1000)
            json.member("cut", strings: change.flows.map(\.description))
        }
    }

    /// Writes the peers that currently publish to or subscribe to the program's channels, with their message counts.
    private func writePubSubPeers(to json: inout JSONWriter) {
        guard driver.core.configuration.hasChannels else { return }
        let heard = driver.channels.publishers.values.sorted { $0.peer < $1.peer }
        let published = driver.channels.subscribers.values.sorted { $0.peer < $1.peer }
        json.member("publishes_to", array: published) { writer, stream in
            writer.writeObject {
                $0.member("workload", stream.peer.description)
                $0.member("messages", stream.sender.sent)
                $0.member("missed", stream.sender.missed)
                $0.member("denied", stream.sender.denied)
                $0.member("waiting_bytes", UInt64(stream.sender.waitingByteCount))
            }
        }
        json.member("hears", array: heard) { writer, stream in
            writer.writeObject {
                $0.member("workload", stream.peer.description)
                $0.member("messages", stream.receiver.received)
                $0.member("missed", stream.receiver.missed)
                $0.member("denied", stream.receiver.denied)
            }
        }
    }

    static func writeInstance(_ known: MeshStatus.CalleeInstance, to json: inout JSONWriter) {
        json.member("instance", known.instance.description)
        json.member("host", known.host)
        json.member("zone", known.zone?.name)
        json.member("version", known.version)
        json.member("near", "\(known.locality)")
        if let latency = known.latency { json.member("latency_us", latency.nanoseconds / 1000) }
        json.member("flows", known.open)
        json.member("taken", known.taken)
        json.member("failures", known.failed)
        json.member("left_out", known.leftOut)
    }
}

extension PortAccessDecisions.AccessDecision {
    var name: String {
        switch self {
        case .deny: "deny"
        case .allow: "allow"
        case .down: "down"
        }
    }
}
