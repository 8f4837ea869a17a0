// A sidecar's report on its path to another workload.

import HostClient
import HostSupport
import Identity
import Primitives

struct PingReport {
    private let instance: Instance
    private let target: String
    /// The sidecar's most recent ping response.
    private var told = JSON.null
    private var failure: String?
    private var roundTrips: [Int] = []
    /// Whether small pings were answered but a 4 kB ping wasn't, which indicates an MTU problem.
    private var losesLargePackets = false
    private(set) var isOutsider = false

    init(_ instance: Instance, _ target: String) {
        self.instance = instance
        self.target = target
    }

    mutating func addPingResult(_ result: Result<SidecarAdminResponse, AdminRequestError>) {
        switch result {
        case .success(let answer) where answer.isOK:
            told = answer.json ?? .null
            failure = nil
            if let time = told["round_trip_us"].integer { roundTrips.append(time) }
        case .success(let answer):
            isOutsider = answer.status == 404
            failure = answer.text
        case .failure(let why): failure = "its sidecar " + why.description
        }
    }

    /// Records the result of the large ping. Errors are ignored, because a sidecar of an earlier release doesn't support the request.
    mutating func addLargePingResult(_ result: Result<SidecarAdminResponse, AdminRequestError>) {
        guard case .success(let answer) = result, answer.isOK else { return }
        losesLargePackets = answer.json?["answered"].bool == false
    }

    var isReached: Bool {
        failure == nil && !losesLargePackets && told["session"] != .null && !roundTrips.isEmpty
    }

    /// The target's pool, if the target is in another pool, which has its own policy.
    private var pool: PoolName? { PeerName(written: target)?.pool }

    private var isPermitted: Bool {
        (told["verdicts"].list + told["accepts"].list).contains { $0["verdict"].text != "deny" }
    }

    var exitCode: Int32 { isReached ? (isPermitted ? 0 : 3) : 1 }

    // MARK: Text output

    func text(_ paths: SessionPathFormatter) -> String {
        let head = "\(instance.workload) (\(instance.label)) -> \(target): "
        if let failure { return Table.sanitized(head + "failed: " + failure) + "\n" }
        guard isReached else { return Table.sanitized(head + unreachableReason) + "\n" }
        var facts = Table(["", ""])
        let session = told["session"]
        facts.addRow([
            "path",
            paths.pathDescription(
                session["path"].text, told["endpoint"].text, obstacle: session["obstacle"].text,
                isOwnCall: session["dialled_by"].text == "self"),
        ])
        facts.addRow(["session", sessionText(session)])
        if let keys = session["key_agreement"].text {
            facts.addRow([
                "keys", keys == "X25519" ? "X25519 only; ML-KEM-768 needs OpenSSL 3.5 at both ends" : keys,
            ])
        }
        if told["unsealed"].bool == true {
            facts.addRow([
                "bytes", "sent over TCP stay inside this host's kernel, and aren't encrypted there",
            ])
        }
        facts.addRow([
            "peer",
            "\(session["peer_instance"].text?.prefix(8) ?? "?"), version \(session["peer_version"].text ?? "?"), "
                + "certificate until \(session["peer_certificate_not_after"].text ?? "?")",
        ])
        facts.addRow(["round trip", roundTripSummary])
        for (title, key) in [("may call", "verdicts"), ("is called at", "accepts")] {
            for port in told[key].list {
                facts.addRow([
                    title,
                    "\(port["port"].integer ?? 0)/\(port["protocol"].text ?? "?") \(port["verdict"].text ?? "?") "
                        + "(\(port["rule"].text ?? "?"))",
                ])
            }
        }
        return Table.sanitized(head + "reached") + "\n" + PingReport.indented(facts) + instancesTable
    }

    private static func indented(_ table: Table) -> String {
        table.text.split(separator: "\n").map { "  \($0)\n" }.joined()
    }

    /// A table of the callee's instances, including the reason why an instance receives no flows.
    private var instancesTable: String {
        let connected = told["instances"].list
        let others = told["unconnected"].list
        guard !connected.isEmpty || !others.isEmpty else { return "" }
        var table = Table([
            "INSTANCE", "HOST", "ZONE", "VERSION", ">ROUND TRIP", ">ANSWERS IN", ">FLOWS", ">FAILED",
            "LEFT OUT",
        ])
        func millisecondsText(_ json: JSON) -> String {
            json.integer.map { HumanReadable.milliseconds(microseconds: $0) + " ms" } ?? "-"
        }
        for one in connected + others {
            table.addRow([
                String((one["instance"].text ?? "?").prefix(8)), one["host"].text ?? "-",
                one["zone"].text ?? "-", one["version"].text ?? "-", millisecondsText(one["round_trip_us"]),
                millisecondsText(one["latency_us"]), one["taken"].integer.map(String.init) ?? "-",
                one["failures"].integer.map(String.init) ?? "-",
                (one["left_out"].text ?? one["why"].text).map { "it \($0)" } ?? "",
            ])
        }
        return PingReport.indented(table)
    }

    private var unreachableReason: String {
        guard !losesLargePackets else {
            return "small packets arrive, but large ones don't: an MTU black hole on the path to "
                + "\(told["endpoint"].text ?? "?"); as root on both hosts: sysctl -w "
                + "net.ipv4.tcp_mtu_probing=1, or lower the MTU of their interfaces"
        }
        guard told["session"] == .null else {
            return "no response over the session; \(told["state"].text ?? "?")"
        }
        let places = told["announced_at"].list.compactMap(\.text)
        if places.isEmpty, let pool {
            let cause: String =
                told["problem"].text.map { "\($0); see mesh check" }
                ?? "the pool \(pool) offers no instance: is the workload running, and does its accepts name this pool?"
            return "no session, \(told["state"].text ?? "?"); \(cause)"
        }
        guard !places.isEmpty else {
            return "no session, \(told["state"].text ?? "?"); the workload has not announced itself: is "
                + "it running?"
        }
        let problem = told["problem"].text.map { "; last attempt: \($0)" } ?? ""
        return "no session, \(told["state"].text ?? "?"); announced at \(places.joined(separator: ", "))"
            + problem
            + (pool == nil
                ? "; is that port open from here?"
                : "; does its accepts name this pool, and is that port open from here?")
    }

    private func sessionText(_ session: JSON) -> String {
        "for \(HumanReadable.duration(milliseconds: session["age_ms"].integer)), \(session["handshake"].text ?? "?"), "
            + "\(session["flows"].integer ?? 0) flows"
            + (pool != nil
                ? "" : ", policy heads " + (session["head_equal"].bool == true ? "equal" : "differ"))
    }

    private var roundTripSummary: String {
        let mean = roundTrips.reduce(0, +) / max(1, roundTrips.count)
        let all = [roundTrips.min() ?? 0, mean, roundTrips.max() ?? 0]
        return all.map(HumanReadable.milliseconds(microseconds:)).joined(separator: " / ")
            + " ms (min/avg/max of \(roundTrips.count))"
    }

    var json: JSON {
        told.isObject
            ? told.addingMembers([
                "instance": .text(instance.id), "reached": .bool(isReached),
                "loses_large_packets": .bool(losesLargePackets),
                "round_trips_us": .list(roundTrips.map(JSON.number)),
            ])
            : .object([
                "from": .text(instance.workload), "to": .text(target), "instance": .text(instance.id),
                "reached": .bool(false), "error": .text(failure ?? ""),
            ])
    }
}

extension JSON {
    fileprivate var isObject: Bool {
        if case .object = self { return true }
        return false
    }
}
