import CLinuxShims
import Dispatch
import Glibc
import Identity
import NIOCore
import NIOPosix
import Primitives
import Sidecar
import SidecarLogic
import Testing
import Workloads

/// The sidecar's side against the real process, on a real TAP.
@Suite(
    "The sidecar's client of the user-space stack", .serialized,
    .enabled(if: World.isPermitted, "needs user namespaces"))
struct StackClientTests {
    static let peer = Endpoint(IPAddress(v4: 0xC612_0708), 80)

    @Test("the stack process starts at the first frame, and then carries connections and datagrams")
    func firstFrame() throws {
        let bench = try ClientBench()
        defer { bench.stop() }
        #expect(!bench.isRunning)
        bench.world.start("connect 198.18.7.8 80 a")
        let asked = try #require(bench.next { if case .asked(let id, let to) = $0 { (id, to) } else { nil } })
        #expect(asked.1 == Self.peer && bench.isRunning)
        bench.perform { $0.answerConnectionQuery(asked.0, .open) }
        let flow = try #require(bench.next { if case .opened(let flow, asked.0) = $0 { flow } else { nil } })
        defer { close(flow) }
        #expect(bench.world.answer().split(separator: " ").count == 2)
        #expect(bench.world.run("say a hello") == "said")
        #expect(flow.text() == "hello")

        bench.world.start("udp 198.18.0.53 53 query")
        let datagram = try #require(
            bench.next {
                if case .received(let data, let source, let to) = $0 { (data, source, to) } else { nil }
            })
        #expect(datagram.0 == Array("query".utf8))
        bench.perform { $0.send(Array("answer".utf8), from: datagram.2, to: datagram.1) }
        #expect(bench.world.answer() == "6 answer")
        bench.world.start("udp 198.18.7.8 99 x")
        let lost = try #require(
            bench.next { if case .received(_, let source, let to) = $0 { (source, to) } else { nil } })
        bench.perform { $0.sendPortUnreachable(datagramFrom: lost.0, to: lost.1) }
        #expect(bench.world.answer() == "ECONNREFUSED")
    }

    @Test("a new process has the lists for its first frame, even if the client stalls after starting it")
    func stalledClient() throws {
        let bench = try ClientBench(stallMicroseconds: 500_000)
        defer { bench.stop() }
        bench.perform { $0.preauthorizeConnections(to: Self.peer) }
        bench.world.start("connect 198.18.7.8 80 a")
        let event = try #require(bench.next { Optional($0) })
        guard case .opened(let flow, _) = event else {
            Issue.record("\(event)")
            return
        }
        close(flow)
    }

    @Test("a process that dies is replaced at the next frame, and knows the allow-list")
    func restart() throws {
        let bench = try ClientBench()
        defer { bench.stop() }
        let unlisted = Endpoint(IPAddress(v4: 0x5DB8_D822), 443)
        // Nobody is at this address of ours, so that the attempt ends at once.
        let listed = Endpoint(IPAddress(v4: 0x0A63_0001), 9)
        bench.perform { #expect($0.allowEgress(listed, until: nil)) }
        #expect(bench.world.run("connect 93.184.216.34 443") == "ECONNREFUSED")
        let first = try #require(bench.next { if case .egress(let report) = $0 { report } else { nil } })
        #expect(first.event == .refused(.notAllowed, attempts: 1))
        #expect(Endpoint(first.tuple.destination) == unlisted)

        bench.killProcess()
        #expect(bench.next { if case .ended = $0 { true } else { nil } } == true)
        #expect(!bench.isRunning)
        // The first frame may be one that the kernel sends again.
        bench.world.start("connect 198.18.7.8 80")
        let id = try #require(bench.next { if case .asked(let id, _) = $0 { id } else { nil } })
        bench.perform { $0.answerConnectionQuery(id, .refuse) }
        #expect(bench.world.answer() == "ECONNREFUSED")
    }

    @Test("a workload that has ended is settled once its frames are taken, or their reader has died")
    func settles() throws {
        let bench = try ClientBench()
        defer { bench.stop() }
        let settled = DispatchSemaphore(value: 0)
        func settles(atMost duration: TimeAmount = .minutes(1)) -> Bool {
            bench.perform { $0.measureBacklog(atMost: duration) { _ in settled.signal() } }
            return settled.wait(timeout: .now() + 20) == .success
        }
        #expect(settles())
        bench.perform { $0.preauthorizeConnections(to: Self.peer) }
        bench.world.start("connect 198.18.7.8 80 a")
        #expect(bench.next { if case .opened(let flow, _) = $0 { close(flow) } else { nil } } != nil)
        #expect(settles())
        bench.killProcess()
        #expect(settles())
    }

    @Test(
        "a served address is connected without asking the sidecar, also after a restart, until it is withdrawn"
    )
    func served() throws {
        let bench = try ClientBench()
        defer { bench.stop() }
        bench.perform { $0.preauthorizeConnections(to: Self.peer) }
        for _ in 0..<2 {
            bench.world.start("connect 198.18.7.8 80 a")
            let event = try #require(bench.next { Optional($0) })
            guard case .opened(let flow, _) = event else {
                Issue.record("\(event)")
                return
            }
            #expect(bench.world.answer().split(separator: " ").count == 2)
            flow.write("hello")
            #expect(bench.world.run("hear a") == "hello")
            close(flow)
            bench.killProcess()
            #expect(bench.next { if case .ended = $0 { true } else { nil } } == true)
        }
        bench.world.start("connect 198.18.7.8 80 a")
        let flow = try #require(bench.next { if case .opened(let flow, _) = $0 { flow } else { nil } })
        close(flow)
        _ = bench.world.answer()
        bench.perform { $0.removePreauthorization(for: Self.peer) }
        // A frame can overtake a command. Commands keep their order, so the refusal shows that the withdrawal has arrived.
        bench.world.start("udp 198.18.7.8 99 x")
        let probe = try #require(
            bench.next { if case .received(_, let source, let to) = $0 { (source, to) } else { nil } })
        bench.perform { $0.sendPortUnreachable(datagramFrom: probe.0, to: probe.1) }
        #expect(bench.world.answer() == "ECONNREFUSED")
        bench.world.start("connect 198.18.7.8 80 b")
        let id = try #require(bench.next { if case .asked(let id, _) = $0 { id } else { nil } })
        bench.perform { $0.answerConnectionQuery(id, .refuse) }
        #expect(bench.world.answer() == "ECONNREFUSED")
    }

    @Test("an answer meant for a dead stack process is ignored by its successor")
    func generations() throws {
        let bench = try ClientBench()
        defer { bench.stop() }
        bench.world.start("connect 198.18.7.8 80")
        let old = try #require(bench.next { if case .asked(let id, _) = $0 { id } else { nil } })
        bench.killProcess()
        #expect(bench.next { if case .ended = $0 { true } else { nil } } == true)
        // The workload's kernel repeats its SYN.
        let new = try #require(bench.next { if case .asked(let id, _) = $0 { id } else { nil } })
        #expect(new != old)
        bench.perform { $0.answerConnectionQuery(old, .open) }
        bench.perform { $0.answerConnectionQuery(new, .refuse) }
        #expect(bench.world.answer() == "ECONNREFUSED")
    }

    @Test("a missing stack executable is retried, and each failure names its path")
    func noExecutable() throws {
        let bench = try ClientBench(executable: "/nowhere/mesh-sidecar")
        defer { bench.stop() }
        bench.world.start("udp 198.18.7.8 9 x")
        for _ in 0..<2 {
            let reason = try #require(bench.next { if case .ended(let reason) = $0 { reason } else { nil } })
            #expect(reason.contains("/nowhere/mesh-sidecar"))
        }
    }

    @Test("the allow-list takes so many endpoints and no more, none in loopback, none of IPv6")
    func allowances() throws {
        let bench = try ClientBench()
        defer { bench.stop() }
        bench.perform { client in
            let soon = MonotonicTime(nanoseconds: .max - 1)
            let loopback = Endpoint(IPAddress(v4: 0x7F00_0001), 80)
            #expect(!client.allowEgress(loopback, until: nil))
            let inward = Endpoint(IPAddress(v4: 0x0A00_0001), 80)
            #expect(!client.allowEgress(inward, until: soon) && client.allowEgress(inward, until: nil))
            #expect(!client.allowEgress(Endpoint(IPAddress(Array(repeating: 1, count: 16))!, 80), until: nil))
            for port in 1..<Limits.stackAllowancesMaximum / 2 {
                #expect(client.allowEgress(Endpoint(IPAddress(v4: 0x5DB8_D822), UInt16(port)), until: soon))
            }
            #expect(!client.allowEgress(Endpoint(IPAddress(v4: 0x5DB8_D823), 1), until: soon))
            client.revokeEgress(inward)
            #expect(client.allowEgress(Endpoint(IPAddress(v4: 0x5DB8_D823), 1), until: soon))
        }
    }
}
