// A host that boots with a wrong clock, which is corrected while it runs.

import Foundation
import Testing

@testable import Harness

@Suite("A host that boots with a wrong clock", .scheduled(.long))
struct WrongClockTests {
    @Test("a manager rejoins and issues orders once its clock is corrected", arguments: ["-2h", "+60d"])
    func corrected(_ offset: String) async throws {
        try Skip.unlessInstalled("faketime")
        try await LocalNetwork.with("a", "b") { hosts in
            let (a, b) = (hosts[0], hosts[1])
            try await b.does(["join", "--host", "b", try await a.invite("--managers")])
            try await a.does(["apply", try a.sleeper("there", "hosts: [b]")])
            try await eventually("b to manage") { try await b.managers() == ["a", "b"] }
            await b.stopHard()
            try await eventually("b's loss") { try await a.places("there") == [] }

            let file = b.mesh.state + "/issuer/issuer.cert"
            let certificate = FileManager.default.contents(atPath: file)
            let clock = try FakeClock(b.mesh)
            try clock.set(offset)
            _ = try b.start(clock.behind(["mesh-runner"]), as: "runner")
            try await eventually("a certificate by the wrong clock") {
                FileManager.default.contents(atPath: file) != certificate
            }
            try await eventually("b's node to refuse or be refused") {
                (a.nodeLog + b.nodeLog).contains("clock")
            }

            try clock.set("+0")
            let begin = ContinuousClock.now
            try await eventually("b's return", within: .seconds(90)) { try await a.places("there") == ["b"] }
            print("CLOCK: \(offset): back after \(ContinuousClock.now - begin)")
            try await b.does(["apply", try b.sleeper("here", "hosts: [a]")])
        }
    }
}
