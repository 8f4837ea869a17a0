import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import Simulator
import Testing
import Workloads

/// Running callers whose session's path is dead, while new sessions can be opened.
@Suite struct SilenceTests {
    private static let port = MeetExchangeCutTests.port

    private struct Pair {
        let world: World
        let server: Int
        let client: Int
        let destination: Endpoint

        init(seed: UInt64) throws {
            world = World(seed: seed)
            var web = WorkloadConfiguration(workload: MeetExchangeCutTests.name("web"))
            web.serves = [port]
            web.accepts = [
                .init(
                    from: try IdentityPattern(parsing: "client", namespace: "default", trustDomain: nil),
                    ports: [])
            ]
            server = world.launch(web)
            // The server's first announcement has its address already.
            Pair.move(server, to: 1, in: world)
            world.run(for: .seconds(1))
            var caller = WorkloadConfiguration(workload: MeetExchangeCutTests.name("client"))
            caller.calls = [.init(target: MeetExchangeCutTests.name("web"), port: nil)]
            client = world.launch(caller)
            Pair.move(client, to: 2, in: world)
            let query = world.ask(client, "web.mesh")
            world.run(for: .seconds(8))
            guard case .address(let address)? = world.sidecars[client].answers[query] else {
                throw Unanswered()
            }
            destination = Endpoint(address, port.port)
        }

        /// A host's address, as others hear of it.
        func move(_ index: Int, to last: UInt32) { Pair.move(index, to: last, in: world) }

        private static func move(_ index: Int, to last: UInt32, in world: World) {
            let endpoint = Endpoint(IPAddress(v4: 0x0A00_0000 + last), UInt16(7000 + index))
            world.hand(.listening([endpoint]), to: index)
        }

        func count(_ event: FlowRecord.Event) -> Int {
            world.sidecars[client].records.count { $0.event == event }
        }

        /// The time until the callee's program gets the connection; nil if it never does.
        func call(within duration: MonotonicTime.Duration) -> MonotonicTime.Duration? {
            let start = world.now.monotonic
            let opened = count(.open)
            guard world.connect(client, to: destination) != nil else { return nil }
            while count(.open) == opened, world.now.monotonic - start < duration {
                world.run(for: .milliseconds(5))
            }
            return count(.open) > opened ? world.now.monotonic - start : nil
        }

        /// Whether a program that tries again and again gets through by then.
        func isBack(within duration: MonotonicTime.Duration) -> Bool {
            let start = world.now.monotonic
            while call(within: .milliseconds(500)) == nil {
                guard world.now.monotonic - start < duration else { return false }
            }
            return world.now.monotonic - start < duration
        }
    }

    private struct Unanswered: Error {}

    @Test(
        "when an idle session's path dies, the next call succeeds after about a second",
        arguments: Seeds.through(20))
    func quiet(seed: UInt64) throws {
        let pair = try Pair(seed: seed)
        pair.world.run(for: .seconds(2))
        pair.world.setPaths(between: pair.client, and: pair.server, areDead: true)
        #expect(try #require(pair.call(within: .seconds(3))) < .milliseconds(1_100))
        #expect(try #require(pair.call(within: .seconds(3))) < .milliseconds(50))
        #expect(pair.count(.refused) == 0 && pair.world.violations.isEmpty)
    }

    @Test("a caller that calls all the time is back within three seconds", arguments: Seeds.through(20))
    func busy(seed: UInt64) throws {
        let pair = try Pair(seed: seed)
        for _ in 0..<10 {
            #expect(pair.call(within: .seconds(1)) != nil)
            pair.world.run(for: .milliseconds(100))
        }
        pair.world.setPaths(between: pair.client, and: pair.server, areDead: true)
        #expect(pair.isBack(within: .seconds(3)))
    }

    @Test("an open flow survives if its dead path comes back", arguments: Seeds.through(20))
    func back(seed: UInt64) throws {
        let pair = try Pair(seed: seed)
        #expect(pair.call(within: .seconds(1)) != nil)
        let open = try #require(pair.world.sidecars[pair.client].flows.keys.first)
        pair.world.run(for: .seconds(2))
        pair.world.setPaths(between: pair.client, and: pair.server, areDead: true)
        #expect(pair.isBack(within: .seconds(3)))
        pair.world.run(for: .seconds(5))
        pair.world.setPaths(between: pair.client, and: pair.server, areDead: false)
        pair.world.run(for: .seconds(60))
        #expect(pair.count(.close) == 0 && pair.world.sidecars[pair.client].flows[open] != nil)
    }

    @Test(
        "an unanswered call survives if the old session answers just after the new one, and is cut otherwise",
        arguments: Seeds.through(10), [true, false])
    func paused(seed: UInt64, answers: Bool) throws {
        let pair = try Pair(seed: seed)
        #expect(pair.call(within: .seconds(1)) != nil)
        pair.world.stallPaths(
            between: pair.client, and: pair.server, for: .milliseconds(answers ? 1_150 : 9_000))
        #expect((pair.call(within: .seconds(2)) != nil) == answers)
        pair.world.run(for: .seconds(1))
        #expect(pair.world.sidecars[pair.client].flows.count == (answers ? 2 : 1))
    }

    @Test(
        "a flow on a dead path is closed once either end has changed its address",
        arguments: Seeds.through(20))
    func gone(seed: UInt64) throws {
        let pair = try Pair(seed: seed)
        #expect(pair.call(within: .seconds(1)) != nil)
        pair.world.run(for: .seconds(2))
        pair.world.setPaths(between: pair.client, and: pair.server, areDead: true)
        pair.move(seed.isMultiple(of: 2) ? pair.server : pair.client, to: 3)
        pair.world.run(for: .seconds(3))
        #expect(pair.count(.close) == 1)
        #expect(try #require(pair.call(within: .seconds(1))) < .milliseconds(50))
    }

    @Test("a callee that doesn't accept connections causes no second session", arguments: Seeds.through(10))
    func stuck(seed: UInt64) throws {
        let pair = try Pair(seed: seed)
        pair.world.starting(port: Self.port, of: pair.server)
        #expect(pair.call(within: .seconds(4)) == nil)
        #expect(pair.world.sidecars[pair.client].core.status.peers.count == 1)
    }
}
