// `GET /status`: the sidecar at one glance.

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

extension Driver {
    func statusAnswer() -> AdminResponse {
        let status = core.status
        let credential = credentials?.current
        return .json { json in
            writeSelf(to: &json, credential)
            json.member("certificate") { writeCertificate(to: &$0, credential) }
            json.member("policy_head") { head in status.policy?.head.write(to: &head) }
            json.member("policy") { writePolicy(status.policy, to: &$0) }
            json.member("decision_epoch", core.decisionEpoch.number)
            json.member("serves", strings: core.serves.map(\.description))
            json.member("peers", array: status.peers) { writer, peer in
                writer.object { self.write(peer, to: &$0) }
            }
            json.member("calls", array: status.calls) { writer, call in
                writer.object { Driver.write(call, to: &$0) }
            }
            json.member("egress", strings: core.configuration.egress.map(\.spelling))
            json.member("flows_open", status.flowCount)
            if let stateTrouble {
                json.member("state_trouble") {
                    $0.member("kind", stateTrouble.kind.rawValue)
                    $0.member("stops", stateTrouble.stops)
                    $0.member("text", stateTrouble.text)
                    $0.member("fix", stateTrouble.fix)
                }
            }
            writePortProxy(to: &json)
            writeChannels(to: &json)
            json.member("refusals", array: core.refusals.sorted) { writer, refusal in
                writer.object {
                    $0.member("tried", refusal.record.attempt?.name)
                    $0.member("rule", refusal.record.rule)
                    $0.member("count", refusal.count)
                    $0.member("last", refusal.last.rfc3339)
                }
            }
        }
    }

    private func writeSelf(to json: inout JSONWriter, _ credential: Credential?) {
        let uptime = MonotonicTime.current() - startedAt.monotonic
        json.member("identity", credential?.certificate.identity?.description)
        json.member("workload", workload.description)
        json.member("instance", launch.instance.description)
        json.member("incarnation", launch.incarnation)
        json.member("version", core.configuration.statedVersion)
        json.member("datapath", network?.datapath.rawValue)
        json.member("ready", stage == .ready && isCertified)
        json.member("address", core.ownAddress?.description)
        json.member("launcher_pid", getppid())
        // Without a program this process does the work.
        if let process = isGateway ? getpid() : workloadProcess { json.member("workload_pid", process) }
        json.member("sidecar_pid", getpid())
        if let process = state?.processID { json.member("state_pid", process) }
        json.member("uptime_seconds", uptime.milliseconds / 1000)
    }

    private func writeCertificate(to json: inout JSONWriter, _ credential: Credential?) {
        guard let certificate = credential?.certificate else { return }
        json.member("not_after", certificate.notAfter.rfc3339)
        json.member("overdue", core.isRenewalAlarming(at: Now.current().wall))
        json.member("renewal_problem", core.renewalProblem)
        json.member("serial", certificate.serial)
        json.member("issuer", certificate.issuerKeyID.hex)
    }

    private func write(_ peer: MeshStatus.Peer, to json: inout JSONWriter) {
        let link = links[peer.link]
        let domain = credentials?.current.certificate.trustDomain ?? ""
        let identity = SPIFFEIdentity(trustDomain: domain, subject: .workload(peer.workload))
        json.member("identity", identity.description)
        json.member("state", peer.state)
        json.member("endpoint", link?.remoteEndpoint?.description)
        if peer.state == "connected" { json.member("path", peer.path.rawValue) }
        json.member("obstacle", peer.obstacle)
        json.member("flows", peer.flows)
        if link?.lacksBBR == true { json.member("lacks_bbr", true) }
        if let roundTrip = link?.roundTrip { json.member("round_trip_us", roundTrip.nanoseconds / 1000) }
    }

    /// Writes the published ports, the clients they allow, and the addresses by which the workload sees its clients.
    private func writePortProxy(to json: inout JSONWriter) {
        let substitutes = substitutes.all
        guard !core.portProxyRules.entries.isEmpty || !substitutes.isEmpty else { return }
        let seen = portProxy?.look() ?? []
        json.member("published", array: core.portProxyRules.entries) { writer, entry in
            let publication = entry.publication
            writer.object {
                $0.member("address", publication.address?.description)
                $0.member("port", publication.port.port)
                $0.member("protocol", publication.port.protocol.description)
                $0.member("to", publication.target)
                $0.member("from", strings: publication.from.map(\.description))
                if let callee = publication.callee { $0.member("workload", callee.description) }
                let listens = !asksForPorts || gatewaySockets.socket(of: publication) >= 0
                $0.member("listens", listens)
                if let code = gatewaySockets.failure(of: publication) { $0.member("errno", code) }
                $0.member("open", entry.decision.isAllowed && listens)
                $0.member("rule", entry.decision.rule)
                $0.member(
                    "clients",
                    UInt64(
                        seen.count { $0.rule == entry.decision.rule }
                            + clients.values.count { $0.line.hasSocket(of: publication) }))
            }
        }
        json.member("stand_ins", array: substitutes) { writer, pair in
            writer.object {
                $0.member("address", pair.address.description)
                $0.member("client", pair.client.description)
            }
        }
    }

    private static func write(_ call: MeshStatus.Call, to json: inout JSONWriter) {
        json.member("target", call.target.description)
        json.member("address", call.address.description)
        json.member("state", call.state)
        json.member("verdicts", array: call.verdicts) { writer, verdict in
            writer.object {
                $0.member("port", verdict.port.port)
                $0.member("protocol", verdict.port.protocol.description)
                $0.member("verdict", verdict.verdict.name)
                $0.member("rule", verdict.rule)
            }
        }
        json.member("instances", array: call.instances) { writer, known in
            writer.object { Driver.write(known, to: &$0) }
        }
    }
}

extension Verdicts.Verdict {
    var name: String {
        switch self {
        case .deny: "deny"
        case .allow: "allow"
        case .down: "down"
        }
    }
}
