import ArgumentParser
import Primitives
import SidecarProtocol

struct Ps: Verb {
    static let configuration = CommandConfiguration(
        abstract: "Show what mesh apply keeps running here, and how each last run ended.",
        discussion: "Exit codes: 0 all run that should; 1 one doesn't.")

    @Flag(help: "What all hosts of the domain run, and which one has what.") var wide = false

    @OptionGroup var options: ReportOptions

    func answer() throws -> Answer {
        guard let runner = try RunnerClient.ofKept(options.place) else {
            return Answer(
                text: options.json
                    ? "\(JSON.object(["workloads": .list([])]))\n"
                    : "Nothing is kept here. mesh apply FILE keeps a program running.\n")
        }
        if wide, let hosts = try DomainHosts(runner) {
            try hosts.waitUntilHeard()
            let stopped = try hosts.placed().works.filter { !$0.isWanted }.map(\.workload)
            let list = WideList(
                hosts: try hosts.all(), waiting: try WaitingWork.all(hosts),
                stopped: stopped.filter { !IdentityPattern.meshOwn.matches($0) })
            return Answer(
                text: options.json ? "\(list.json)\n" : list.text, exitCode: list.waiting.isEmpty ? 0 : 1)
        }
        let hosts = (try? DomainHosts(runner)) ?? nil
        let waiting = hosts.flatMap { try? WaitingWork.all($0) } ?? []
        let list = try WorkloadList([DomainHosts(own: runner)] + [hosts].compactMap { $0 })
        let kept = list.rows
        let exitCode: Int32 =
            !waiting.isEmpty || kept.contains { $0.state == .waiting || $0.health?.state == .unhealthy }
            ? 1 : 0
        var programs: [Slot: [ProgramStanding]] = [:]
        for workload in kept where workload.process != 0 {
            programs[workload.slot] = Instance.programs(ofLauncher: workload.process, in: runner.paths)
        }
        guard !options.json else {
            let members = kept.map { Ps.json($0, waits: list.waits[$0.slot], programs[$0.slot] ?? []) }
            return Answer(
                text:
                    "\(JSON.object(["workloads": .list(members), "waiting": .list(waiting.map(\.json))]))\n",
                exitCode: exitCode)
        }
        var table = Table(["WORKLOAD", "STATE", ">FOR", ">RESTARTS", "LAST END", "FILE"])
        for workload in kept {
            if workload.state == .ended, let span = AppliedTimes.span(until: workload.nextRun) {
                table.add([
                    workload.slot.description, "runs next", "in \(span)", "\(workload.restarts)",
                    Ps.short(workload.lastEnd), workload.source,
                ])
                continue
            }
            let isNext = workload.state == .waiting && list.waits[workload.slot] == nil
            table.add([
                workload.slot.description,
                isNext
                    ? "starts again"
                    : workload.state.rawValue + (workload.health.map { " (\($0.state))" } ?? "")
                        + (workload.isUnready ? " (not ready)" : ""),
                (isNext ? "in " : "") + Amount.span(seconds: Int(workload.span.milliseconds / 1000)),
                "\(workload.restarts)", Ps.short(workload.lastEnd), workload.source,
            ])
            for program in programs[workload.slot] ?? [] { table.add(Ps.row(program)) }
        }
        let scales = kept.filter { !$0.scale.isEmpty }.map { "\($0.workload): \($0.scale)" }
        let troubles =
            (scales + list.setbacks + kept.compactMap { Ps.trouble($0, waits: list.waits[$0.slot]) }).map {
                Table.visible($0) + "\n"
            }
        return Answer(
            text: table.text + troubles.joined() + waiting.map(\.text).joined(), exitCode: exitCode)
    }

    /// One of a workload's programs, below it.
    private static func row(_ program: ProgramStanding) -> [String] {
        let span = program.isRunning ? WallClock.now() - Int(program.since / 1000) : 0
        return [
            "  \(program.name)",
            program.isRunning ? "running" : program.startsAgain ? "starts again" : "ended",
            program.isRunning ? Amount.span(seconds: max(0, span)) : "", "\(program.restarts)",
            program.lastEnd.map(Ps.text) ?? "-", "",
        ]
    }

    private static func text(_ waitStatus: Int32) -> String {
        waitStatus & 0x7F == 0 ? "exit code \(waitStatus >> 8 & 0xFF)" : "signal \(waitStatus & 0x7F)"
    }

    /// The whole of it is in the JSON.
    private static func short(_ end: String) -> String {
        end.isEmpty ? "-" : end.count > 60 ? end.prefix(59) + "…" : end
    }

    /// What is the matter with a workload, for a line below the table; nil where nothing is.
    private static func trouble(_ kept: KeptWorkload, waits: String?) -> String? {
        if let waits { return "\(kept.slot) waits \(waits)" }
        guard let health = kept.health, !health.reason.isEmpty else { return nil }
        return "\(kept.workload) is \(health.state): \(health.reason)"
    }

    private static func json(_ kept: KeptWorkload, waits: String?, _ programs: [ProgramStanding]) -> JSON {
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
