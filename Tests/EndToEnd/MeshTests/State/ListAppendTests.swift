// Transactions on lists at three hosts under faults, judged by Tests/Conformance/ListAppend/check.py.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("The list-append workload", .scheduled(.busy, minutes: 60))
struct ListAppendTests {
    private static let tools = URL(filePath: #filePath).deletingLastPathComponent()
        .appending(path: "../../../Conformance/ListAppend").standardized.path(percentEncoded: false)

    private enum Fault: CaseIterable {
        case killState, killSidecar, killAllStates, pauseState, pauseSidecar, cut, cutInput, cutOutput
    }

    /// A host's replica with its clients.
    private struct Replica {
        let host: Host
        let clock: FakeClock
        let running: Running
        let input: FileHandle
        var history: String { host.mesh.work + "/history" }
        var answers: Int { running.output.utf8.count }

        init(_ number: Int, on host: Host, _ consistency: String) throws {
            let source = try String(contentsOfFile: tools + "/client.py", encoding: .utf8)
            let client = try host.mesh.python("client", source, String(number), host.mesh.work + "/history")
            let launch = [
                "mesh-launch", "--name", "app", "--consistency", consistency, "--", "env", "-u", "LD_PRELOAD",
            ]
            let pipe = Pipe()
            self.host = host
            clock = try FakeClock(host.mesh)
            input = pipe.fileHandleForWriting
            running = try host.mesh.start(
                host.entry + clock.behind(launch + client), as: "client",
                input: pipe.fileHandleForReading.fileDescriptor)
            try pipe.fileHandleForReading.close()
        }

        /// A member of its sidecar's answer.
        func fact(_ name: String, at path: String = "/status") async throws -> JSON {
            try await awaited("\(name) of \(host.name)") {
                for directory in host.mesh.instanceDirectories {
                    let status = try AdminSocket.get("/status", of: directory)
                    guard status?["workload"].text == "default/app", status?["state_pid"].number != nil else {
                        continue
                    }
                    return try AdminSocket.get(path, of: directory)?[name]
                }
                return nil
            }
        }

        func process(_ name: String) async throws -> pid_t {
            pid_t(try #require(try await fact(name).number))
        }
    }

    private func with(_ consistency: String, _ faults: ([Replica]) async throws -> Void) async throws
        -> Outcome
    {
        var verdict: Outcome?
        try await LocalNetwork.with("a", "b", "c") { hosts in
            try Skip.unlessInstalled("nft", "faketime")
            for host in hosts.dropFirst() {
                let joined = try await host.mesh("join", try await hosts[0].invite("--may-run", "app"))
                try #require(joined.isSuccess, "\(joined)")
            }
            let replicas = try hosts.enumerated().map { try Replica($0 + 1, on: $1, consistency) }
            try await goOn(replicas)
            try await faults(replicas)
            for replica in replicas { try replica.input.write(contentsOf: Data([10])) }
            try await eventually("the last reads", within: .seconds(300)) {
                replicas.allSatisfy { $0.running.output.hasSuffix("done") || $0.running.process.ended != nil }
            }
            for replica in replicas {
                try replica.input.close()
                let outcome = try await replica.running.outcome()
                #expect(outcome.isSuccess, "\(outcome)")
            }
            let words = [Self.tools + "/check.py"] + replicas.map(\.history)
            verdict = try await hosts[0].mesh.start(words, as: "check").outcome(within: .seconds(600))
        }
        return try #require(verdict)
    }

    /// Waits until each of these replicas has answered more transactions.
    private func goOn(_ replicas: [Replica]) async throws {
        let before = replicas.map(\.answers)
        try await eventually("answers at \(replicas.map(\.host.name))", within: .seconds(90)) {
            for replica in replicas where replica.running.process.ended != nil {
                throw HarnessError("a client has ended: \(replica.running.error)")
            }
            return zip(replicas, before).allSatisfy { $0.answers >= $1 + 40 }
        }
    }

    /// Lasts until the others have gone on, and returns once all do.
    private func inflict(_ fault: Fault, on victim: Replica, of all: [Replica]) async throws {
        let others = all.filter { $0.host.name != victim.host.name }
        switch fault {
        case .killState: kill(try await victim.process("state_pid"), SIGKILL)
        case .killSidecar: kill(try await victim.process("sidecar_pid"), SIGKILL)
        case .killAllStates:
            var processes: [pid_t] = []
            for replica in all { processes.append(try await replica.process("state_pid")) }
            for process in processes { kill(process, SIGKILL) }
        case .pauseState, .pauseSidecar:
            let process = try await victim.process(fault == .pauseState ? "state_pid" : "sidecar_pid")
            kill(process, SIGSTOP)
            defer { kill(process, SIGCONT) }
            try await goOn(others)
        case .cut, .cutInput, .cutOutput:
            let hooks = (fault == .cutOutput ? [] : ["input"]) + (fault == .cutInput ? [] : ["output"])
            let chains = hooks.map {
                "chain \($0) { type filter hook \($0) priority 0; policy drop; meta iif lo accept; meta oif lo accept; }"
            }
            try await victim.host.filter(chains.joined(separator: "\n"))
            try await goOn(others)
            try await victim.host.succeed([
                "ip", "netns", "exec", victim.host.network, "nft", "flush", "ruleset",
            ])
        }
        try await goOn(all)
    }

    @Test("a strong state is strictly serializable under kills, pauses, partitions and steps of clocks")
    func strong() async throws {
        var count = 0
        let verdict = try await with("strong") { replicas in
            for replica in replicas { try await replica.running.says("votes") }
            let end = ContinuousClock.now + .seconds(600)
            // A long run has ten minutes of random faults, in place of each fault once at the leader.
            while Effort.isLong ? .now < end : count < Fault.allCases.count - 2 {
                var victim = replicas[count % 3]
                for replica in replicas where !Effort.isLong || Bool.random() {
                    if try await replica.fact("role", at: "/replace").text == "leader" { victim = replica }
                }
                // Within the time in which certificates are valid.
                try victim.clock.set(["+10m", "-2m", "+20m", "+0", "-10"][count % 5])
                let fault = Fault.allCases[Effort.isLong ? .random(in: Fault.allCases.indices) : count]
                try await inflict(fault, on: victim, of: replicas)
                count += 1
            }
        }
        print("list-append, \(count) faults: \(verdict.line)")
        #expect(verdict.isSuccess && verdict.line.hasSuffix("strictly serializable"), "\(verdict)")
    }

    @Test("the checker finds anomalies in an eventual state that is cut")
    func eventual() async throws {
        let verdict = try await with("eventual") { try await inflict(.cut, on: $0[0], of: $0) }
        #expect(verdict.ending == .exited(1) && verdict.output.contains("\ndiverging: "), "\(verdict)")
    }

    @Test("the checker names planted anomalies, and agrees with a search through all orders")
    func planted() throws {
        try Skip.unlessInstalled("python3")
        let test = try Process.run(
            URL(filePath: Self.tools + "/planted.py"), arguments: [Effort.isLong ? "300000" : "3000"])
        test.waitUntilExit()
        #expect(test.terminationStatus == 0)
    }
}
