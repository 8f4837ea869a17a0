// Lists the managed workloads of all hosts, for `mesh ps` and the status page.

import AgentLogic
import HostClient
import HostSupport
import Identity
import Orders
import Placement
import Primitives
import SystemIO
import Workloads

package enum PsReport {
    /// Returns the output of `mesh ps`, as a table or as JSON.
    ///
    /// - Parameters:
    ///   - runner: nil if no workload is managed.
    ///   - showsPorts: whether to add a column for ports and sites, which scripts that parse the table don't expect.
    package static func makeOutput(
        runner: RunnerClient?, paths: MeshPaths, hosts: HostQueryScope, isJSON: Bool,
        showsPorts: Bool = false
    ) throws -> CommandOutput {
        let guests: [GuestInstance] = hosts.isWholeDomain ? GuestInstance.allKnownInstances(paths: paths) : []
        let guestTable: String = guests.isEmpty ? "" : "\n" + guests.table
        guard let runner else {
            return CommandOutput(
                text: isJSON
                    ? "\(JSON.object([.init(key: "workloads", value: .list([]))] + guests.jsonMembers))\n"
                    : "No managed workloads. Run mesh apply FILE to deploy a workload.\n" + guestTable)
        }
        runner.enableResponseCache()
        let domain = (try? DomainHosts(runner)) ?? nil
        let waiting: [WaitingWorkload] =
            ((try? WaitingWorkload.blockedOnTheirHomeHost(DomainHosts(own: runner))) ?? [])
            + (domain.flatMap { try? WaitingWorkload.all($0) } ?? [])
        let list = try LocalPsTableRows([DomainHosts(own: runner)] + [domain].compactMap { $0 })
        let view = try DomainQuerySession(knowing: hosts, runner.paths, by: domain)
        let rows = PsRow.makeRows(localEntries: list, session: view)
        let exitCode: Int32 = !waiting.isEmpty || rows.contains(where: \.hasProblem) ? 1 : 0
        func programStatuses(_ row: PsRow) -> [ProgramStatus] {
            row.kept.process == 0
                ? [] : Instance.programStatuses(ofLauncher: row.kept.process, in: runner.paths)
        }
        let specs: [WorkloadName: WorkloadSpec] =
            isJSON || showsPorts ? DeploymentOrderDiskReader.specs(in: runner.paths) : [:]
        let entrances: [WorkloadName: OutsideClientEndpoints] = specs.mapValues(OutsideClientEndpoints.init)
        guard !isJSON else {
            let members = rows.map {
                $0.addingHostAndReachability(
                    to: PsReport.instanceJSON($0.kept, waitReason: $0.waits, programs: programStatuses($0))
                )
                .addingMembers([
                    "ports": .list(entrances[$0.kept.workload]?.ports.map(JSON.text) ?? []),
                    "sites": .list(entrances[$0.kept.workload]?.sites.map(JSON.text) ?? []),
                ])
            }
            let lists: [JSON.Member] = [
                .init(key: "workloads", value: .list(members)),
                .init(key: "waiting", value: .list(waiting.map(\.json))),
            ]
            return CommandOutput(text: "\(JSON.object(lists + guests.jsonMembers))\n", exitCode: exitCode)
        }
        let hasHosts = view.known.contains { $0.hostStatus.host != view.own }
        let hasPorts: Bool = rows.contains { entrances[$0.kept.workload]?.text.isEmpty == false }
        let further: [String] = (hasHosts ? ["HOST"] : []) + (hasPorts ? ["PORTS"] : [])
        var table = Table(["WORKLOAD", "STATE", ">FOR", ">RESTARTS"] + further + ["LAST END", "FILE"])
        for row in rows {
            let kept = row.kept
            var host: [String] = hasHosts ? [row.host ?? (row.isStoppedWithoutInstance ? "-" : view.own)] : []
            if hasPorts {
                host.append(entrances[kept.workload].flatMap { $0.text.isEmpty ? nil : $0.text } ?? "-")
            }
            table.addRow(
                [kept.slot.description] + row.stateAndDuration + ["\(kept.restarts)"] + host + [
                    PsReport.truncatedExitText(kept.lastEnd), kept.source,
                ])
            for program in programStatuses(row) {
                table.addRow(PsReport.programRowCells(program, host: host.map { _ in "" }))
            }
        }
        let scales = rows.map(\.kept).filter { !$0.scale.isEmpty }.map { "\($0.workload): \($0.scale)" }
        let troubles = (scales + list.setbacks + rows.compactMap(\.problemDescription)).map {
            Table.sanitized($0) + "\n"
        }
        return CommandOutput(
            text: table.text + troubles.joined() + waiting.map(\.text).joined() + guestTable,
            exitCode: exitCode)
    }

    /// The instances of all hosts.
    package static func allInstanceRows(_ runner: RunnerClient) throws -> [PsRow] {
        let domain: DomainHosts? = try DomainHosts(runner)
        let list = try LocalPsTableRows([DomainHosts(own: runner)] + [domain].compactMap { $0 })
        return PsRow.makeRows(
            localEntries: list,
            session: try DomainQuerySession(knowing: HostQueryScope(), runner.paths, by: domain))
    }

    /// The row of a program, shown below its workload.
    private static func programRowCells(_ program: ProgramStatus, host: [String]) -> [String] {
        let duration = program.isRunning ? WallTime.currentSeconds() - Int(program.since / 1000) : 0
        let state = program.isRunning ? "running" : program.startsAgain ? "starts again" : "ended"
        return [
            "  \(program.name)", state,
            program.isRunning ? HumanReadable.duration(seconds: max(0, duration)) : "",
            "\(program.restarts)",
        ]
            + host + [program.lastEnd.map(PsReport.exitDescription) ?? "-", ""]
    }

    private static func exitDescription(waitStatus: Int32) -> String {
        waitStatus & 0x7F == 0 ? "exit code \(waitStatus >> 8 & 0xFF)" : "signal \(waitStatus & 0x7F)"
    }

    /// Shortens an exit description to 60 characters for the table. Returns `-` for an empty one.
    private static func truncatedExitText(_ end: String) -> String {
        end.isEmpty ? "-" : end.count > 60 ? end.prefix(59) + "…" : end
    }

    private static func instanceJSON(
        _ kept: ManagedWorkload, waitReason waits: String?, programs: [ProgramStatus]
    )
        -> JSON
    {
        .object([
            "workload": .text(kept.workload.description), "instance": .number(Int(kept.number) + 1),
            "state": .text(kept.state.rawValue),
            "launcher_pid": kept.process == 0 ? .null : .number(Int(kept.process)),
            "span_ms": .number(Int(clamping: kept.duration.milliseconds)),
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
                        "last_end": $0.lastEnd.map { .text(PsReport.exitDescription(waitStatus: $0)) }
                            ?? .null,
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
