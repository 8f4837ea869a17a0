// Heartbeats, clones and lease votes of a host that runs from an older image of its disk.

import Identity
import Placement
import Primitives
import SeededInput
import Testing
import Workloads

@Suite("A host that runs from an older disk")
struct ReturningHostTests {
    private func time(_ seconds: UInt64) -> MonotonicTime {
        MonotonicTime(nanoseconds: 0) + .seconds(seconds)
    }

    private func status(begun: UInt64) -> HostStatus { HostPlacer(host: "b", begun: begun).hostStatus }

    // MARK: Heartbeats

    @Test("a heartbeat keeps only its own run's status alive, unless it comes from an earlier release")
    func ownRun() {
        for (run, isAlive) in [(10, true), (20, false), (nil, true)] as [(UInt64?, Bool)] {
            var placer = HostPlacer(host: "a", begun: 1)
            placer.recordHostStatus(status(begun: 10), at: time(0))
            for second in UInt64(1)...5 {
                placer.handleHeartbeat("b", beat: second, of: run, at: time(second))
            }
            #expect(placer.isAlive("b", at: time(5)) == isAlive)
        }
    }

    @Test("a heartbeat that overtakes the status of its run counts from its own time")
    func overtaken() {
        var placer = HostPlacer(host: "a", begun: 1)
        placer.recordHostStatus(status(begun: 10), at: time(0))
        placer.handleHeartbeat("b", beat: 1, of: 20, at: time(3))
        placer.recordHostStatus(status(begun: 20), at: time(4))
        #expect(placer.isAlive("b", at: time(6)) && !placer.isAlive("b", at: time(7)))
    }

    // MARK: Clones

    private func watch(_ number: UInt64, start: UInt64, restoration: UInt64 = 0, key: UInt8 = 1)
        -> ClonedHostDetector
    {
        ClonedHostDetector(
            RunnerProcessIdentity(number: number, start: start, restoration: restoration), secret: [key])
    }

    /// - Returns: which of the two stand down.
    private func meet(_ one: ClonedHostDetector, _ other: ClonedHostDetector) -> [Bool] {
        var both = [one, other]
        for _ in 0..<3 {
            for mark in both.map(\.own) {
                for index in 0..<2 { _ = both[index].handleHeartbeatWithOwnHostName(from: mark) }
            }
        }
        return both.map(\.isClone)
    }

    @Test("of two machines with one key exactly the later one stands down, unless one was restored")
    func clones() {
        #expect(meet(watch(9, start: 1), watch(1, start: 2)) == [false, true])
        #expect(meet(watch(9, start: 1), watch(1, start: 1)) == [true, false])
        #expect(meet(watch(9, start: 1), watch(1, start: 2, restoration: 5)) == [false, false])
    }

    @Test("another host can't make a host stand down, not by that host's own answers either")
    func forged() {
        #expect(meet(watch(9, start: 1, key: 2), watch(1, start: 2)) == [false, false])
        var former = watch(1, start: 2)
        var host = watch(2, start: 3)
        _ = former.handleHeartbeatWithOwnHostName(
            from: RunnerProcessIdentity(number: 7, start: 9, restoration: 0))
        _ = host.handleHeartbeatWithOwnHostName(from: former.own)
        for number in [2, 7] as [UInt64] {
            _ = host.handleHeartbeatWithOwnHostName(
                from: RunnerProcessIdentity(number: number, start: 9, restoration: 0))
            var echo = RunnerProcessIdentity(number: 8, start: 0, restoration: 0)
            echo.code = host.own.code
            _ = host.handleHeartbeatWithOwnHostName(from: echo)
        }
        #expect(!host.isClone)
    }

    // MARK: Leases

    /// Lets the leases exchange their messages for some seconds.
    private func run(
        _ leases: inout [String: FailoverLease], _ terms: [String: LeaseTerm], _ seconds: Range<UInt64>,
        hears: (String, String) -> Bool = { _, _ in true }
    ) {
        func facts(_ host: String) -> FailoverLease.LeaseInputs {
            var facts = FailoverLease.LeaseInputs(term: terms[host] ?? .none)
            facts.living = Set(terms.keys.filter { $0 != host && hears(host, $0) })
            facts.ready = facts.living
            return facts
        }
        for step in (seconds.lowerBound * 10)..<(seconds.upperBound * 10) {
            let now = time(0) + .milliseconds(step * 100)
            var messages = terms.keys.sorted().flatMap {
                leases[$0]?.runLeaseTimers(facts($0), at: now) ?? []
            }
            while let message = messages.popLast() {
                for host in terms.keys.sorted() where hears(host, message.sender) {
                    messages += leases[host]?.receive(message, facts(host), at: now) ?? []
                }
            }
        }
    }

    @Test("a voter that has forgotten a takeover refuses the former home, once it has heard the present one")
    func voter() throws {
        let record = DurableLeaseState(TakeoverLeaseID(host: "a", time: 1))
        let former = LeaseTerm(epoch: 1, holder: "a")
        let present = LeaseTerm(epoch: 2, holder: "c")
        var leases: [String: FailoverLease] = [:]
        for host in ["a", "b", "c"] { leases[host] = FailoverLease(record, host: host, run: 1, at: time(0)) }
        run(&leases, ["a": former, "b": former, "c": former], 0..<10)
        let image = try #require(leases["b"]?.record)
        #expect(image.voters.hosts == ["a", "b", "c"] && leases["a"]?.deadline != nil)
        run(&leases, ["b": present, "c": present], 10..<25)
        #expect(leases["c"]?.deadline != nil)

        // The voter's order is as old as its promise, and the former home still can't hear the present one.
        leases["b"] = FailoverLease(image, host: "b", run: 2, at: time(25))
        run(&leases, ["b": former, "c": present], 25..<27)
        run(&leases, ["a": former, "b": former, "c": present], 27..<40) { $0 == "b" || $1 == "b" }
        #expect(leases["a"]?.deadline == nil)
        run(&leases, ["a": former, "b": present, "c": present], 40..<52) { $0 == "b" || $1 == "b" }
        #expect(leases["a"]?.deadline == nil && leases["c"]?.deadline != nil)
    }
}

@Suite struct RunMarkMutationTests {
    @Test("no damage to the mark of a run ends its reader, or makes it stand down")
    func mutations() throws {
        let property: Mutations.Property = (
            "run-mark",
            { bytes in
                guard let mark = try? RunnerProcessIdentity(CBOR(canonical: bytes)) else { return }
                precondition((try? RunnerProcessIdentity(mark.item)) == mark)
                var watch = ClonedHostDetector(
                    RunnerProcessIdentity(number: 1, start: 2, restoration: 0), secret: [1])
                _ = watch.handleHeartbeatWithOwnHostName(from: mark)
                precondition(!watch.isClone)
            }
        )
        var mark = RunnerProcessIdentity(number: 2, start: 1, restoration: 0)
        mark.code = [UInt8](repeating: 1, count: 32)
        try Mutations.check("run-mark", of: [property], from: [mark.item.encoded()])
    }
}
