// Waiting until this host's gateway has opened or closed the ports of an order.

import Glibc
import Primitives
import SidecarProtocol

struct GatewayWait {
    private enum Port {
        case open
        /// The gateway has yet to hear of it, or to try.
        case underWay
        case refused(String, fix: String)
    }

    private static let patienceMilliseconds = 30_000
    /// A port that another launch has just given up is tried again within this time.
    private static let retryMilliseconds = 1_500

    let hosts: DomainHosts

    /// Nil once all of its ports listen here. A domain's port on another host's address is that host's to open.
    func failure(of wish: Wish) throws(Complaint) -> DomainHosts.Outcome? {
        guard !wish.published.isEmpty, wish.place.count != .number(0) else { return nil }
        let begin = monotonicMilliseconds()
        var refusedSince = begin
        while true {
            let (rows, now) = (try hosts.runner.list(), monotonicMilliseconds())
            let gateway = rows.first { $0.workload == .gateway }
            let entries = published(by: gateway)
            let waiting = wish.gatewayLines.lazy.map { state(of: $0, in: entries) }.first {
                if case .open = $0 { false } else { true }
            }
            guard let waiting else { return nil }
            // Its former door or instance may still have the port.
            let isPassing = rows.contains {
                $0.state == .ending || $0.workload == wish.workload.door && $0.process != 0
            }
            let isLate = now - begin > GatewayWait.patienceMilliseconds
            if case .refused(let what, let fix) = waiting, !isPassing || isLate {
                guard isLate || now - refusedSince > GatewayWait.retryMilliseconds else {
                    usleep(50_000)
                    continue
                }
                return .failed("runs, but " + what, fix: fix)
            }
            if isLate || gateway?.state == .waiting && gateway?.restarts ?? 0 > 2 {
                let end = gateway.flatMap { $0.lastEnd.isEmpty ? nil : ": it ended with \($0.lastEnd)" }
                return .failed(
                    "runs, but this host's gateway doesn't open its ports" + (end ?? ""),
                    fix: "see mesh status \(WorkloadName.gateway), and mesh check")
            }
            refusedSince = now
            usleep(10_000)
        }
    }

    /// Until the ports of workloads that have ended are free for others.
    func untilClosed(_ names: [WorkloadName]) throws(Complaint) {
        let (begin, callees) = (monotonicMilliseconds(), Set(names.map(\.description)))
        while monotonicMilliseconds() - begin < 2 * GatewayWait.retryMilliseconds,
            let gateway = try hosts.runner.list().first(where: { $0.workload == .gateway }),
            gateway.state == .ending
                || published(by: gateway).contains(where: { callees.contains($0["workload"].text ?? "") })
        {
            usleep(10_000)
        }
    }

    /// Its sidecar's list of ports; empty where none answers.
    private func published(by gateway: KeptWorkload?) -> [JSON] {
        guard let gateway, gateway.state == .running,
            let folder = Instance.folder(ofLauncher: gateway.process, in: hosts.runner.paths),
            case .success(let answer) = AdminClient.ask(
                folder + "/" + MeshPaths.adminSocketName, .get("/status"))
        else { return [] }
        return answer.json?["published"].list ?? []
    }

    private func state(of line: Publication, in entries: [JSON]) -> Port {
        let what = "port \(line.port) of this host can't be published"
        for entry in entries
        where entry["port"].integer == Int(line.port.port)
            && entry["protocol"].text == "\(line.port.protocol)"
        {
            var other = line
            other.address = entry["address"].text.flatMap { IPAddress(literal: $0) }
            guard other.collides(with: line) else { continue }
            guard entry["workload"].text == line.callee?.description else {
                let holder = entry["workload"].text ?? "another workload"
                return .refused(
                    "\(what): \(holder) has it", fix: "publish another port, or mesh rm \(holder)")
            }
            guard other.hasSocket(of: line), entry["to"].integer == Int(line.target) else { return .underWay }
            if entry["listens"].bool == true { return .open }
            guard let code = entry["errno"].integer.map(Int32.init(clamping:)) else { return .underWay }
            let failure = PortFailure(code)
            if failure == .noAddress, hosts.scope == .domain { return .open }
            return .refused(
                "\(what): \(errorText(code))",
                fix: failure == .other ? "publish another port" : line.fix(for: failure))
        }
        guard entries.count >= Limits.configurationListMaximum else { return .underWay }
        return .refused("\(what): the gateway has \(entries.count) ports already", fix: "publish fewer")
    }
}
