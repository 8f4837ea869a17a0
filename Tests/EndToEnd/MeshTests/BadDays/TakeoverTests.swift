// Services with `takeover`, and moves and copies on bad days. All as an ordinary user.

import Foundation
import Glibc
import Testing

@testable import Harness

@Suite("Takeovers, and moves that break off", .scheduled(.long))
struct TakeoverTests {
    private static let slow = LedgerHosts.slow

    @Test("with a witness another host takes over from a frozen home, whose programs the kernel has ended")
    func takeover() async throws {
        try await LocalNetwork.with("a", "b", "witness", as: .ordinary) { hosts in
            let bank = try await LedgerHosts(hosts, settings: "takeover: yes")
            let a = hosts[0]
            let b = hosts[1]
            let witness = hosts[2]
            try await bank.join(b)
            #expect(try await bank.type(a, "plan", "compose.yaml").contains("add a third host as a witness"))
            #expect(try await bank.type(a, "why", "bank/ledger").contains("two hosts cannot distinguish"))
            try await bank.join(witness, mayRun: "witness/*")
            try await eventually("the takeover to be ready", within: Self.slow) {
                let volume = try await bank.volume(on: witness)
                let images = try await bank.type(b, "image", "list")
                return volume["takeover"]["ready"].isTrue && images.contains("ledger")
            }
            let copied = Ledger.acknowledged(in: bank.out).last ?? 0
            try await eventually("a new copy") {
                try await bank.outcome(a, "volume", "copy", "data").isSuccess
            }
            try await bank.grows()

            // The program goes on, and no process of mesh's is left to stop it.
            try await a.cutOff()
            let frozen = await a.processes().filter { process in
                (try? String(contentsOfFile: "/proc/\(process)/comm", encoding: .utf8))?.hasPrefix("mesh")
                    == true
            }
            for process in frozen { kill(process, SIGSTOP) }
            let count = bank.runs.count
            try await eventually("b to take over", within: Self.slow) {
                try await bank.volume(on: b)["host"].text == "b" && bank.runs.count > count
            }
            try await bank.grows()
            let numbers = Ledger.acknowledged(in: bank.out)
            #expect(zip(numbers, numbers.dropFirst()).allSatisfy { $0 < $1 || $1 > copied }, "\(numbers)")
            let told = "b took over from a "
            try await eventually("the age to be told") {
                try await bank.type(witness, "volume", "list").contains(told)
            }

            // The former home changes the order before it has heard of its successor.
            for process in frozen { kill(process, SIGCONT) }
            try await eventually("the former home to say why it waits", within: Self.slow) {
                try await bank.outcome(a, "ps").output.contains(
                    "has no lease, because too many of its voters are unreachable")
            }
            #expect(try await bank.outcome(a, "restart", "bank/ledger").error.contains("has no lease"))
            let before = bank.runs.count
            try await a.reconnect()
            try await eventually("the former data to be kept aside", within: Self.slow) {
                try FileManager.default.contentsOfDirectory(atPath: bank.directory(on: a)).contains {
                    $0.hasPrefix("data@")
                }
            }
            try await eventually("the restart", within: Self.slow) { bank.runs.count > before }
            try await bank.grows()
            #expect(try await bank.volume(on: b)["host"].text == "b")
            #expect(Set(bank.runs).count == bank.runs.count, "two runs wrote at the same time: \(bank.runs)")
        }
    }

    @Test("a disk that fills up, and a cut, in the middle of a transfer leave the older copy whole")
    func brokenTransfers() async throws {
        try Skip.unlessInstalled("tc")
        try await LocalNetwork.with("a", "b", as: .ordinary) { hosts in
            let bank = try await LedgerHosts(hosts, settings: "copies: 2")
            let (a, b) = (hosts[0], hosts[1])
            let (disk, user) = (b.mesh.state + "/volumes", try #require(Person.ordinary))
            try await b.succeed(["install", "-d", "-m", "700", "-o", user.name, b.mesh.state, disk])
            try await b.succeed([
                "mount", "-t", "tmpfs", "-o", "size=96m,mode=700,uid=\(user.uid)", "mesh-test", disk,
            ])
            defer { umount2(disk, Int32(MNT_DETACH)) }
            // Made before any snapshot. Later it could get the inode of a journal that SQLite has removed, and then it would
            // count as a changed file, whose blocks `isUnderWay` doesn't see.
            let large: String = a.mesh.state + "/large"
            try await a.succeed(["touch", large])
            try await bank.join(b)
            try await eventually("a copy, with its image", within: Self.slow) {
                let images = try await bank.type(b, "image", "list")
                return try await !bank.volume(on: b)["copies"].list.isEmpty && images.contains("ledger")
            }
            let copied = Ledger.acknowledged(in: bank.out).last ?? 0
            try await eventually("a new copy") {
                try await bank.outcome(a, "volume", "copy", "data").isSuccess
            }

            // At this rate the file takes minutes.
            let rate = [
                "tc", "-n", a.network, "qdisc", "replace", "dev", "eth0", "root", "tbf", "burst", "256k",
                "latency", "50ms", "rate",
            ]
            try await a.succeed(rate + ["4mbit"])
            try await a.succeed([
                "sh", "-c", "head -c 40M /dev/urandom >$1; chown --reference $0 $1; mv $1 $0/large",
                bank.directory(on: a) + "/data", large,
            ])
            func isUnderWay() async throws -> Bool {
                try await b.mesh.host("find", disk + "/.snapshots", "-path", "*/files/*", "-size", "+1500k")
                    .output != ""
            }
            let move = try bank.start(a, ["volume", "move", "data", "b"])
            try await eventually("the transfer", within: Self.slow, isUnderWay)
            try await b.succeed(["mount", "-o", "remount,size=12m", disk])
            try await a.succeed(rate + ["10gbit"])
            let full = try await move.outcome(within: Self.slow)
            #expect(
                full.ending == .exited(1) && full.error.contains("stays on a: b: "), "\(full)"
            )
            #expect(full.error.contains("free disk space"), "\(full)")
            try await eventually("the room to be given back") { try await !isUnderWay() }
            try await bank.grows()

            try await a.succeed(rate + ["4mbit"])
            try await b.succeed(["mount", "-o", "remount,size=96m", disk])
            let copy = try bank.start(a, ["volume", "copy", "data"])
            try await eventually("the next transfer", within: Self.slow, isUnderWay)
            try await b.cutOff()
            let cut = try await copy.outcome(within: Self.slow)
            #expect(
                cut.ending == .exited(1) && cut.error.contains("1 of 2 copies are up to date: "), "\(cut)")
            #expect(try await bank.volume(on: a)["trouble"].text != nil)
            try await bank.grows()

            try await bank.type(b, "volume", "restore", "bank/data")
            #expect(access(bank.directory(on: b) + "/data/large", F_OK) != 0)
            try await b.succeed(["tar", "-C", bank.directory(on: b), "-cf", "data.tar", "data"])
            #expect(try await Ledger.rows(inBackup: "data.tar", b.mesh) >= copied)
        }
    }
}
