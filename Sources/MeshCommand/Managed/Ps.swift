import ArgumentParser
import Deployments
import HostClient
import HostSupport
import Identity
import Inspection
import Placement
import Primitives
import Workloads

struct Ps: Verb {
    static let configuration = CommandConfiguration(
        commandName: "ps", abstract: "Show the managed workloads, and how each last run ended.",
        discussion: """
            In a domain it lists the instances of all hosts, from the state that they share; in JSON those of other hosts \
            have a member host. The output of a program on another host is in mesh logs and mesh history.

            Exit codes: 0 all run that should; 1 one doesn't.
            """)

    @Flag(help: "The hosts of the domain, with their room and labels, and which one has what.") var wide =
        false

    @OptionGroup var hosts: ViewOptions
    @OptionGroup var options: ReportOptions

    func answer() throws -> Answer {
        guard let runner = try RunnerClient.ofKept(options.place.value) else {
            return Answer(
                text: options.json
                    ? "\(JSON.object(["workloads": .list([])]))\n"
                    : "No workload is managed here. mesh apply FILE keeps a program running.\n")
        }
        if wide, let hosts = try DomainHosts(runner) {
            try hosts.waitUntilHeard()
            runner.keepAnswers()
            let works = try hosts.placed().works
            let intruders = ReservedNamespace.intruders(among: works)
            let list = WideList(
                hosts: try hosts.all(), waiting: try WaitingWork.all(hosts),
                stopped: works.filter { !$0.isWanted && !$0.workload.isHidden(besides: intruders) }.map(
                    \.workload),
                intruders: intruders)
            return Answer(
                text: options.json ? "\(list.json)\n" : list.text, exitCode: list.waiting.isEmpty ? 0 : 1)
        }
        runner.keepAnswers()
        let domain = (try? DomainHosts(runner)) ?? nil
        let waiting = domain.flatMap { try? WaitingWork.all($0) } ?? []
        let list = try WorkloadList([DomainHosts(own: runner)] + [domain].compactMap { $0 })
        let view = try DomainView(knowing: hosts.value, runner.paths, by: domain)
        let rows = PsRow.all(list, in: view)
        let exitCode: Int32 = !waiting.isEmpty || rows.contains(where: \.isTroubled) ? 1 : 0
        func programs(_ row: PsRow) -> [ProgramStanding] {
            row.kept.process == 0 ? [] : Instance.programs(ofLauncher: row.kept.process, in: runner.paths)
        }
        guard !options.json else {
            let members = rows.map { $0.adjusting(Ps.json($0.kept, waits: $0.waits, programs($0))) }
            return Answer(
                text:
                    "\(JSON.object(["workloads": .list(members), "waiting": .list(waiting.map(\.json))]))\n",
                exitCode: exitCode)
        }
        let hasHosts = view.known.contains { $0.hostStatus.host != view.own }
        var table = Table(
            ["WORKLOAD", "STATE", ">FOR", ">RESTARTS"] + (hasHosts ? ["HOST"] : []) + ["LAST END", "FILE"])
        for row in rows {
            let (kept, host) = (row.kept, hasHosts ? [row.host ?? (row.isPlaceless ? "-" : view.own)] : [])
            table.add(
                [kept.slot.description] + row.stateAndSpan + ["\(kept.restarts)"] + host + [
                    Ps.short(kept.lastEnd), kept.source,
                ])
            for program in programs(row) { table.add(Ps.row(program, host: host.map { _ in "" })) }
        }
        let scales = rows.map(\.kept).filter { !$0.scale.isEmpty }.map { "\($0.workload): \($0.scale)" }
        let troubles = (scales + list.setbacks + rows.compactMap(\.trouble)).map { Table.visible($0) + "\n" }
        return Answer(
            text: table.text + troubles.joined() + waiting.map(\.text).joined(), exitCode: exitCode)
    }

    /// One of a workload's programs, below it.
    private static func row(_ program: ProgramStanding, host: [String]) -> [String] {
        let span = program.isRunning ? WallClock.now() - Int(program.since / 1000) : 0
        let state = program.isRunning ? "running" : program.startsAgain ? "starts again" : "ended"
        return [
            "  \(program.name)", state, program.isRunning ? Amount.span(seconds: max(0, span)) : "",
            "\(program.restarts)",
        ]
            + host + [program.lastEnd.map(Ps.text) ?? "-", ""]
    }

    private static func text(_ waitStatus: Int32) -> String {
        waitStatus & 0x7F == 0 ? "exit code \(waitStatus >> 8 & 0xFF)" : "signal \(waitStatus & 0x7F)"
    }

    /// The whole of it is in the JSON.
    private static func short(_ end: String) -> String {
        end.isEmpty ? "-" : end.count > 60 ? end.prefix(59) + "…" : end
    }

    private static func json(_ kept: ManagedWorkload, waits: String?, _ programs: [ProgramStanding]) -> JSON {
        .object([
            "workload": .text(kept.workload.description), "instance": .number(Int(kept.number) + 1),
            "state": .text(kept.state.rawValue),
            "launcher_pid": kept.process == 0 ? .null : .number(Int(kept.process)),
            "span_ms": .number(Int(clamping: kept.span.milliseconds)),
            "restarts": .number(Int(clamping: kept.restarts)),
            "health": kept.health.map {
                .object([
                    "state": .text($0.state.rawValue), "reason": $0.reason.isEmpty ? .null : .text($0.reason),
                ])
            } ?? .null,
            "programs": .list(
                programs.map {
                    .object([
                        "name": .text($0.name), "running": .bool($0.isRunning),
                        "restarts": .number(Int(clamping: $0.restarts)),
                        "last_end": $0.lastEnd.map { .text(Ps.text($0)) } ?? .null,
                    ])
                }),
            "ready": .bool(kept.state == .running && !kept.isUnready),
            "next_run": kept.nextRun.map { .text($0.rfc3339) } ?? .null,
            "waits": waits.map { .text($0) } ?? .null,
            "scale": kept.scale.isEmpty ? .null : .text(kept.scale),
            "last_end": kept.lastEnd.isEmpty ? .null : .text(kept.lastEnd), "file": .text(kept.source),
        ])
    }
}
