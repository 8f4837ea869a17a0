// Volumes that are copied to other hosts, move there, and outlive their host.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Data that stays with its service", .scheduled(.long))
struct DataTests: DataSuite {
    private func waitForHosts(_ count: Int, _ host: Host) async throws {
        try await eventually("\(count) hosts to take part") {
            let wide = try await host.mesh("ps", "--wide", "--json").output
            return (try? JSON(parsing: wide))?["hosts"].list.count == count
        }
    }

    /// A service with two volumes on the first host, and another one that shares one of them.
    ///
    /// - Returns: the directory in which it acknowledges rows.
    private func startLedger(on host: Host, copies: Int) async throws -> String {
        let out = try NetworkShare.directory()
        try await succeed(host, "image", "import", try await Ledger.image(host.mesh, rests: true), "ledger")
        let file = try host.mesh.write(
            """
            name: bank
            services:
              ledger:
                image: ledger
                command: [sh, /ledger]
                volumes: [data:/data, notes:/srv, "\(out):/out"]
                x-mesh: {copies: \(copies), shared: [/out]}
              clerk:
                image: ledger
                command: [sh, -c, "echo started >>/srv/starts; trap 'exit 0' TERM; sleep infinity & wait"]
                volumes: [notes:/srv]
            volumes: {data: {}, notes: {}}

            """, to: "compose.yaml")
        try await succeed(host, "apply", "--invite", "1", file)
        try await grows(out)
        return out
    }

    private func grows(_ out: String) async throws {
        let count = Ledger.acknowledged(in: out).count
        try await eventually("more rows", within: Self.slow) {
            Ledger.acknowledged(in: out).count > count + 1
        }
    }

    private func directories(_ host: Host) -> [String] {
        ((try? FileManager.default.contentsOfDirectory(atPath: host.mesh.state + "/volumes/bank")) ?? [])
            .sorted()
    }

    @Test(
        "a move and a drain take all volumes and services along, lose no row, and pass over a host that may not have them"
    )
    func moves() async throws {
        try await LocalNetwork.with("a", "b", "guest") { hosts in
            let a = hosts[0]
            let b = hosts[1]
            let guest = hosts[2]
            let out = try await startLedger(on: a, copies: 1)
            try await join([b], to: a)
            try await join([guest], to: a, mayRun: "other/*")
            try await waitForHosts(3, b)
            let refused = try await b.mesh("volume", "move", "bank/data", "guest")
            #expect(
                refused.ending == .exited(1) && refused.error.contains("guest: the host wasn't invited"),
                "\(refused)")
            let keyless = try await guest.mesh("volume", "move", "bank/data", "b")
            #expect(keyless.ending == .exited(1) && keyless.error.contains("no operator key"), "\(keyless)")

            let moved = try await succeed(b, "volume", "move", "data", "b")
            #expect(moved.hasPrefix("bank/clerk, bank/ledger: moved to b with its data"), "\(moved)")
            let stale = try await a.mesh("volume", "backup", "bank/data", "stale.tar")
            #expect(stale.ending == .exited(1) && stale.error.contains("is on b"), "\(stale)")
            try await grows(out)
            #expect(directories(b) == ["data", "notes"])
            try await eventually("the room to be given back") { directories(a).isEmpty }

            try await succeed(a, "drain", "b")
            try await grows(out)
            let starts = try String(
                contentsOfFile: a.mesh.state + "/volumes/bank/notes/starts", encoding: .utf8)
            #expect(starts == "started\nstarted\nstarted\n")
            // A lost row, or a second writer, would repeat a number.
            let numbers = Ledger.acknowledged(in: out)
            #expect(zip(numbers, numbers.dropFirst()).allSatisfy { $0 < $1 }, "\(numbers)")
            #expect(!FileManager.default.fileExists(atPath: guest.mesh.state + "/volumes/.snapshots"))
        }
    }

    private func awaitBothServices(on host: Host) async throws {
        try await eventually("both services on \(host.name)", within: Self.slow) {
            try JSON(parsing: try await host.mesh("ps", "--json").output)["workloads"].list.count {
                $0["workload"].text?.hasPrefix("bank/") == true && $0["state"].text == "running"
                    && $0["host"].text == nil
            } == 2
        }
    }

    @Test("a full disk leaves the older copy intact, and a partitioned home sets its last writes aside")
    func badDays() async throws {
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b) = (hosts[0], hosts[1])
            let disk = b.mesh.state + "/volumes"
            try await b.succeed(["mkdir", "-p", "-m", "700", b.mesh.state, disk])
            try await b.succeed(["mount", "-t", "tmpfs", "-o", "size=16m,mode=700", "mesh-test", disk])
            defer { umount2(disk, Int32(MNT_DETACH)) }
            let out = try await startLedger(on: a, copies: 2)
            try await join([b], to: a)
            let first = try await ownName(a)
            try await eventually("a copy", within: Self.slow) {
                try await holders(of: "bank/data", a) == ["b"]
            }
            let copied = Ledger.acknowledged(in: out).count
            try await succeed(a, "volume", "copy", "data")

            try Data(repeating: 1, count: 20 << 20).write(
                to: URL(filePath: a.mesh.state + "/volumes/bank/notes/large"))
            let full = try await a.mesh("volume", "copy", "data")
            #expect(full.ending == .exited(1) && full.error.contains("b: not enough disk space: "), "\(full)")
            try await eventually("the reason on the other host") {
                try await succeed(b, "volume", "list").contains(
                    "bank/data: 1 of 2 copies are up to date: b: not enough disk space: ")
            }
            let stays = try await b.mesh("volume", "move", "data", "b")
            #expect(stays.ending == .exited(1) && stays.error.contains("stays on \(first)"), "\(stays)")
            try await eventually("the image beside the copy") {
                try await succeed(b, "image", "list").contains("ledger")
            }

            try await a.cutOff()
            try await eventually("the loss to be told") {
                try await b.mesh("ps").output.contains("bank/ledger waits")
            }
            let begun = try await succeed(b, "drain", first, "--off")
            #expect(begun.contains("bank/clerk starts with the newest copy"), "\(begun)")
            try await awaitBothServices(on: b)
            try await succeed(b, "volume", "backup", "bank/data", "data.tar")
            #expect(try await Ledger.rows(inBackup: "data.tar", b.mesh) >= copied)

            // An order from the former home, which is later than the takeover's and names the older data.
            try await succeed(a, "restart", "bank/ledger")
            try await a.reconnect()
            try await eventually("the former volumes to be kept aside", within: Self.slow) {
                directories(a).count { $0.contains("@") } == 2
            }
            let notes = try #require(directories(a).first { $0.hasPrefix("notes@") })
            #expect(FileManager.default.fileExists(atPath: "\(a.mesh.state)/volumes/bank/\(notes)/large"))
            #expect(try await succeed(a, "volume", "list").contains("bank/\(notes)"))

            try await eventually("the advice") {
                try await b.mesh("check").output.contains("uncordon \(first)")
            }
            // Removing a volume ends its copies.
            try await succeed(b, "uncordon", first)
            try await eventually("a copy on the former home", within: Self.slow) {
                try await holders(of: "bank/data", b) == [first]
            }
            try await succeed(b, "rm", "bank/ledger", "bank/clerk")
            try await succeed(b, "volume", "remove", "bank/data", "bank/notes")
            #expect(try await volumes(b).allSatisfy { $0["volume"].text?.contains("@") == true })
            // a lists b's volumes until b's next status arrives.
            try await eventually("only the volumes that were set aside to be left") {
                try await volumes(a).allSatisfy { $0["volume"].text?.contains("@") == true }
            }
        }
    }
}
