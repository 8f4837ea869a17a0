import Foundation
import Glibc
import Histories
import Testing

@testable import Harness

/// Clients at every replica write down what they see while something breaks, and all of it together has to be linearizable.
@Suite("Recorded histories of a strong state", .scheduled(.medium))
struct HistoryTests {
    /// Waits until each of these clients has had so many more answers.
    private func goOn(_ clients: [RegisterClient], by count: Int = 20) async throws {
        let before = clients.map(\.answered)
        try await eventually("answers at every replica that can have them", within: .seconds(60)) {
            for client in clients {
                if let ending = client.running.process.ended {
                    throw HarnessError("a client ended with \(ending): \(client.running.error)")
                }
            }
            return zip(clients, before).allSatisfy { $0.answered >= $1 + count }
        }
    }

    /// Waits until the loss of a minority costs nothing.
    private func allVote(_ clients: [RegisterClient]) async throws {
        try await goOn(clients)
        try await eventually("\(clients.count) votes", within: .seconds(60)) {
            clients.allSatisfy { $0.voters == clients.count }
        }
    }

    private func sidecar(of client: RegisterClient) async throws -> pid_t {
        pid_t(try #require(try await client.running.admin("/status")["sidecar_pid"].number))
    }

    private func check(_ clients: [RegisterClient], answers: Int) throws {
        let history = try RegisterClient.history(of: clients)
        #expect(history.answered >= answers)
        #expect(history.violation == nil)
    }

    @Test("histories stay linearizable on three hosts under one-way and full partitions, pauses and kills")
    func hosts() async throws {
        try await LocalNetwork.with("a", "b", "c") { hosts in
            try Skip.unlessInstalled("nft")
            for host in hosts.dropFirst() {
                let joined = try await host.mesh("join", try await hosts[0].invite("--may-run", "app"))
                #expect(joined.isSuccess, "\(joined)")
            }
            var clients = try hosts.enumerated().map {
                try RegisterClient($0 + 1, on: $1.mesh, behind: $1.entry)
            }
            let first = clients
            try await allVote(clients)
            for (index, host) in hosts.enumerated() {
                let others = clients.enumerated().filter { $0.offset != index }.map(\.element)
                // Drops the host's outgoing packets, then its incoming ones, and then both.
                for hooks in [["output"], ["input"], ["output", "input"]] {
                    let chains = hooks.map {
                        "chain \($0) { type filter hook \($0) priority 0; policy drop; meta iif lo accept; meta oif lo accept; }"
                    }
                    try await host.filter(chains.joined(separator: "\n"))
                    try await goOn(others)
                    try await host.succeed(["ip", "netns", "exec", host.network, "nft", "flush", "ruleset"])
                }
                try await goOn(clients)
                let stopped = try await sidecar(of: clients[index])
                #expect(Glibc.kill(stopped, SIGSTOP) == 0)
                try await goOn(others)
                #expect(Glibc.kill(stopped, SIGCONT) == 0)
                try await goOn(clients)
                clients[index].running.process.signal(SIGKILL)
                try await goOn(others)
                clients[index] = try RegisterClient(index + 4, on: host.mesh, behind: host.entry)
                try await allVote(clients)
            }
            for client in clients { try await client.end() }
            try check(first + clients, answers: 600)
        }
    }

    @Test(
        "five replicas on one host, of which two at a time stand still or are killed", arguments: Setting.one)
    func five(_ setting: Setting) async throws {
        try await Mesh.with(setting) { mesh in
            let file = try mesh.write("mesh: 1\nworkload: app\nreplicas: 5\n", to: "app.yaml")
            let options = ["--datapath", mesh.datapath.rawValue, "--config", file]
            var clients = [try RegisterClient(1, on: mesh, options: options)]
            try await goOn(clients)
            for number in 2...5 { clients.append(try RegisterClient(number, on: mesh, options: options)) }
            try await allVote(clients)
            var all = clients
            for pair in [[0, 1], [2, 3], [4, 0]] {
                let others = (0..<5).filter { !pair.contains($0) }.map { clients[$0] }
                let stopped = [
                    try await sidecar(of: clients[pair[0]]), try await sidecar(of: clients[pair[1]]),
                ]
                for process in stopped { #expect(Glibc.kill(process, SIGSTOP) == 0) }
                try await goOn(others)
                for process in stopped { #expect(Glibc.kill(process, SIGCONT) == 0) }
                try await goOn(clients)
                for index in pair { clients[index].running.process.signal(SIGKILL) }
                try await goOn(others)
                for index in pair {
                    clients[index] = try RegisterClient(all.count + 1, on: mesh, options: options)
                    all.append(clients[index])
                }
                try await allVote(clients)
            }
            for client in clients { try await client.end() }
            try check(all, answers: 600)
        }
    }
}
