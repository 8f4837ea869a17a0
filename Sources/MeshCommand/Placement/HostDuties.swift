// What hosts are for: `mesh hosts cordon`, `mesh hosts drain`, `mesh hosts uncordon` and `mesh hosts label`.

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

struct Drain: Verb {
    static let configuration = CommandConfiguration(
        commandName: "drain",
        abstract: "Move a host's workloads to other hosts, so that it can be shut down.",
        discussion: """
            Each instance stops there once its replacement is ready elsewhere. A workload with no other eligible host keeps \
            running, and is listed with the reasons. An exclusive workload stops there first, and doesn't move while the host doesn't \
            answer, unless --off says that it is off.

            Services with volumes move with their data. With --off they start with their newest copies, whose ages are \
            printed. One without such a copy waits until you name it: --accept-age 30m shop/db with an older copy, \
            --empty shop/db with none. Its old host keeps its data.

            Exit codes: 0 nothing runs there any more; 1 something does.
            """)

    @Argument(help: ArgumentHelp("As mesh hosts lists it.", valueName: "host")) var host: String
    @Flag(help: "The host is off, and stays off: exclusive workloads may start elsewhere.") var off = false
    @Flag(
        help:
            "With --off: start from copies though most hosts don't answer, and this one may be the one that is cut off."
    )
    var yes = false

    @Option(
        name: .customLong("empty"),
        help: ArgumentHelp(
            "With --off: begin this one without its data, with an empty volume. May be repeated.",
            valueName: "workload"))
    var empties: [String] = []

    @Option(
        name: .customLong("accept-age"), parsing: .upToNextOption,
        help: ArgumentHelp(
            "With --off: an age and a workload, which begins with the newest copy that isn't older.",
            valueName: "age workload"))
    var accepted: [String] = []

    @OptionGroup var options: ReportOptions

    func validate() throws {
        guard off || empties.isEmpty && accepted.isEmpty else {
            throw ValidationError("--empty and --accept-age are for a host that is --off")
        }
        guard accepted.count % 2 == 0 else {
            throw ValidationError("--accept-age takes an age and a workload: --accept-age 30m shop/db")
        }
    }

    func answer() throws -> Answer {
        if off { return try giveUp() }
        let answer = try HostDuty.set(host, .drained, options)
        let hosts = try DomainHosts.needed(options.place)
        if try HostDuty.isAlive(host, hosts) { try ExclusiveHome.empty(host, hosts) }
        let begin = monotonicMilliseconds()
        var told: Set<String> = []
        while true {
            let left = try HostDuty.left(on: host, hosts)
            if left.isEmpty { return try withOwnWork(answer, hosts) }
            let view = try hosts.view()
            func waits(_ name: WorkloadName) -> [BudgetWait] {
                view.answers(to: name).filter { $0.host == host }.flatMap(\.waits)
            }
            for wait in left.flatMap(waits).map(\.wording)
            where monotonicMilliseconds() - begin > 2_000 && told.insert(wait).inserted {
                StandardError.write("mesh: \(Table.visible(wait))\n")
            }
            let stuck = left.filter { name in
                waits(name).contains(where: \.isForGood)
                    || !view.answers(to: name).contains { $0.host != host && $0.isWilling }
            }
            guard stuck.count == left.count, hosts.scope == .host || monotonicMilliseconds() - begin > 5_000
            else {
                usleep(20_000)
                continue
            }
            let reasons = stuck.map { name in
                let says =
                    waits(name).map(\.wording)
                    + view.answers(to: name).filter { $0.host != host }.map { "\($0.host) \($0.wording)" }
                let why = says.isEmpty ? "there is no other host" : says.joined(separator: "; ")
                return Table.visible("\(name) stays on \(host): \(why)") + "\n"
            }
            let advice =
                try HostDuty.isAlive(host, hosts)
                ? "" : Table.visible("If \(host) is permanently off: mesh hosts drain \(host) --off") + "\n"
            return try withOwnWork(
                Answer(text: answer.text, exitCode: 1, warning: reasons.joined() + advice), hosts)
        }
    }

    /// No other host takes the workloads that this one runs by orders of its own.
    private func withOwnWork(_ answer: Answer, _ hosts: DomainHosts) throws -> Answer {
        let own =
            try hosts.all().first { $0.hostStatus.host == host && $0.isAlive }?.hostStatus.details.own ?? []
        var answer = answer
        for name in own.sorted() {
            answer.exitCode = 1
            answer.warning +=
                Table.visible("\(name) stays on \(host), which keeps it for itself alone") + "\n"
        }
        return answer
    }

    /// By the operator's word nothing runs there any more, whatever it said last.
    private func giveUp() throws -> Answer {
        let hosts = try DomainHosts.needed(options.place)
        let hostStatus = try hosts.all().first { $0.hostStatus.host == host }?.hostStatus
        // One that was given up before may still have some that wait for it.
        if try !hosts.placed().works.contains(where: { $0.home == host }) {
            _ = try HostDuty.hostStatus(of: host, hosts)
        }
        guard try !HostDuty.isAlive(host, hosts) else {
            throw Complaint("\(host) isn't off: it answers", fix: "leave --off away")
        }
        let pairs = stride(from: 0, to: accepted.count, by: 2).map {
            (age: accepted[$0], workload: accepted[$0 + 1])
        }
        let lost = try LostHome(host, empty: empties, accepted: pairs, hosts)
        if !yes { try lost.refuseMinority(of: try hosts.all(), host) }
        let (begun, failures) = lost.carryOut(hosts)
        let exitCode: Int32 = failures.isEmpty ? 0 : 1
        if let hostStatus {
            try hosts.send(.host(host, duty: PlacementOrder.removedDuty, labels: hostStatus.labels))
        }
        let waiting = try WaitingWork.all(hosts).filter { $0.home == host }
        guard !options.json else {
            let facts: JSON = .object([
                "host": .text(host), "duty": .text("off"), "done": .bool(failures.isEmpty),
                "begun": .list(begun.map { .text($0) }), "waiting": .list(waiting.map(\.json)),
            ])
            return Answer(text: "\(facts)\n", exitCode: exitCode, warning: failures)
        }
        return Answer(
            text: Table.visible("\(host): off; once it is back, mesh hosts uncordon has it take work again")
                + "\n"
                + begun.map { Table.visible($0) + "\n" }.joined() + waiting.map(\.text).joined(),
            exitCode: exitCode, warning: failures)
    }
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
