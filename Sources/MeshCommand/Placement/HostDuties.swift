// What hosts are for: `mesh hosts cordon`, `mesh hosts uncordon` and `mesh hosts label`.

import ArgumentParser
import Glibc
import Placement
import SidecarProtocol

struct Cordon: Verb {
    static let configuration = CommandConfiguration(
        commandName: "cordon", abstract: "Stop placing new workloads on a host.",
        discussion: "Exit codes: 0 done; 1 there is no such host, or this one has no right to change it.")

    @Argument(help: ArgumentHelp("As mesh hosts lists it.", valueName: "host")) var host: String
    @OptionGroup var options: ReportOptions

    func answer() throws -> Answer { try HostDuty.set(host, .cordoned, options) }
}

struct Uncordon: Verb {
    static let configuration = CommandConfiguration(
        commandName: "uncordon",
        abstract: "Place workloads on a host again, after mesh hosts cordon or mesh hosts drain.",
        discussion: "Exit codes: 0 done; 1 there is no such host, or this one has no right to change it.")

    @Argument(help: ArgumentHelp("As mesh hosts lists it.", valueName: "host")) var host: String
    @OptionGroup var options: ReportOptions

    func answer() throws -> Answer { try HostDuty.set(host, .open, options) }
}

struct Label: Verb {
    static let configuration = CommandConfiguration(
        commandName: "label", abstract: "Set a host's labels, such as disk=ssd, for the config key hosts.",
        discussion: """
            zone=eu-west-1a, or topology.kubernetes.io/zone=…, also says where it stands: callers prefer instances of \
            their own zone.

            Exit codes: 0 done; 1 there is no such host, or this one has no right to change it.
            """)

    @Argument(help: ArgumentHelp("As mesh hosts lists it.", valueName: "host")) var host: String
    @Argument(help: ArgumentHelp("NAME=VALUE; NAME= takes it away.", valueName: "label")) var labels: [String]
    @OptionGroup var options: ReportOptions

    func answer() throws -> Answer {
        let hosts = try DomainHosts.needed(options.place)
        let hostStatus = try HostDuty.hostStatus(of: host, hosts)
        var known = hostStatus.labels
        for label in labels {
            let parts = label.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false).map(
                String.init)
            guard parts.count == 2, parts[0] != "host", (1...63).contains(parts[0].utf8.count),
                parts[1].utf8.count <= 63
            else { throw Complaint("\"\(label)\" is no label", fix: "write disk=ssd, up to 63 letters each") }
            if Zone.labels.contains(parts[0]), !parts[1].isEmpty {
                do throws(ConfigurationError) { _ = try Zone(parsing: parts[1]) } catch {
                    throw Complaint(error.what, fix: error.fix)
                }
            }
            known[parts[0]] = parts[1].isEmpty ? nil : parts[1]
        }
        try hosts.send(.host(hostStatus.host, duty: hostStatus.duty.rawValue, labels: known))
        let text = known.sorted { $0.key < $1.key }.map { "\($0.key)=\($0.value)" }.joined(separator: " ")
        return options.json
            ? Answer(text: "\(JSON.object(["host": .text(host), "labels": .text(text)]))\n")
            : Answer(text: Table.visible("\(host): \(text.isEmpty ? "no labels" : text)") + "\n")
    }
}

enum HostDuty {
    static func hostStatus(of name: String, _ hosts: DomainHosts) throws -> HostStatus {
        let all = try hosts.all()
        guard let host = all.first(where: { $0.hostStatus.host == name }) else {
            throw Complaint(
                "no host \"\(name)\" takes part",
                fix: "there are \(all.map(\.hostStatus.host).joined(separator: ", "))")
        }
        return host.hostStatus
    }

    /// Until the host itself says so, or doesn't answer.
    static func set(_ name: String, _ duty: HostStatus.Duty, _ options: ReportOptions) throws -> Answer {
        let hosts = try DomainHosts.needed(options.place)
        // One that was given up while it was only cut off takes part again by this order.
        let former = try hosts.placed().formerHosts.compactMap { try? HostStatus(canonical: $0) }.first {
            $0.host == name
        }
        try hosts.send(
            .host(name, duty: duty.rawValue, labels: try (former ?? hostStatus(of: name, hosts)).labels))
        var isDone = false
        for _ in 0..<500 where !isDone {
            isDone = try hosts.all().contains { $0.hostStatus.host == name && $0.hostStatus.duty == duty }
            if !isDone { usleep(10_000) }
        }
        let text = isDone ? duty.rawValue : "doesn't answer, and hears of it once it does"
        return options.json
            ? Answer(
                text:
                    "\(JSON.object(["host": .text(name), "duty": .text(duty.rawValue), "done": .bool(isDone)]))\n"
            )
            : Answer(text: "\(name): \(text)\n")
    }

    static func isAlive(_ name: String, _ hosts: DomainHosts) throws -> Bool {
        try hosts.all().contains { $0.hostStatus.host == name && $0.isAlive }
    }

    /// What runs there; of a host that doesn't answer, what runs nowhere else.
    static func left(on host: String, _ hosts: DomainHosts) throws -> [WorkloadName] {
        let claims = try claims(of: host, hosts)
        guard try !isAlive(host, hosts) else {
            return claims.filter { hosts.scope == .domain || !IdentityPattern.meshOwn.matches($0) }
        }
        let elsewhere = Set(
            try hosts.all().filter(\.isAlive).flatMap { $0.hostStatus.claims.keys.map(\.workload) })
        return claims.filter { !elsewhere.contains($0) && !IdentityPattern.meshOwn.matches($0) }
    }

    static func claims(of host: String, _ hosts: DomainHosts) throws -> [WorkloadName] {
        Set(try hostStatus(of: host, hosts).claims.keys.map(\.workload)).sorted()
    }
}
