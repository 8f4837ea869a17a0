import Testing

@Suite("The turns of tests", .scheduled)
struct SchedulerTests {
    private func queue(_ requests: (demand: Demand, hosts: Int)...) -> TurnQueue {
        var queue = TurnQueue(slots: 3)
        for (number, request) in requests.enumerated() {
            queue.add(TurnQueue.Request(number: number, demand: request.demand, hosts: request.hosts))
        }
        return queue
    }

    @Test("long tests begin first, then those with more hosts, then those that came first")
    func order() {
        var queue = queue((.short, 1), (.short, 1), (.short, 5), (.long, 1))
        #expect(queue.admit() == [3, 2, 0])
        queue.finish(2)
        #expect(queue.admit() == [1])
    }

    @Test("many hosts take several slots, or the whole machine, and smaller tests don't overtake them")
    func weights() {
        var queue = queue((.long, 6), (.long, 1), (.medium, 30), (.short, 1))
        #expect(queue.admit() == [0, 1])
        queue.finish(0)
        #expect(queue.admit() == [])
        queue.finish(1)
        #expect(queue.admit() == [2])
    }

    @Test("medium and short tests get a third more slots, once no long test runs")
    func lightTests() {
        var queue = queue((.long, 1), (.medium, 1), (.medium, 1), (.short, 1), (.short, 1), (.short, 1))
        #expect(queue.admit() == [0, 1, 2])
        queue.finish(0)
        #expect(queue.admit() == [3, 4])
    }

    @Test("tests that keep a processor busy run beside no others")
    func busy() {
        var queue = queue((.long, 3), (.busy, 1))
        #expect(queue.admit() == [1])
        queue.finish(1)
        #expect(queue.admit() == [0])
        queue.add(TurnQueue.Request(number: 2, demand: .busy, hosts: 1))
        #expect(queue.admit() == [])
    }

    @Test("a test that outlasts its limit is cancelled, and fails by its name")
    func limit() async throws {
        let test = try #require(Test.current)
        try await withKnownIssue {
            try await Scheduled(demand: .short, limit: .milliseconds(10)).provideScope(
                for: test, testCase: .current
            ) {
                try await Task.sleep(for: .seconds(3600))
            }
        } matching: {
            "\($0.comments)".contains("SchedulerTests/limit took more than")
        }
    }
}
