import Identity
import Primitives
import SidecarLogic
import Simulator
import Testing
import Workloads

/// Connections that find no listener: the callee is asked before they are refused.
@Suite struct QuestionTests {
    private static let port = MeetExchangeCutTests.port

    private struct Pair {
        let world: World
        let server: Int
        let client: Int
        let address: IPAddress

        /// The server's port is closed, as both of them know.
        init(seed: UInt64, callsPort: Bool, early: Set<Int> = []) throws {
            world = World(seed: seed)
            world.early = early
            var web = WorkloadConfiguration(workload: MeetExchangeCutTests.name("web"))
            web.serves = [port]
            web.accepts = [
                .init(
                    from: try IdentityPattern(parsing: "client", namespace: "default", trustDomain: nil),
                    ports: [])
            ]
            server = world.launch(web)
            var caller = WorkloadConfiguration(workload: MeetExchangeCutTests.name("client"))
            caller.calls = [
                .init(target: MeetExchangeCutTests.name("web"), port: callsPort ? port.port : nil)
            ]
            client = world.launch(caller)
            let query = world.ask(client, "web.mesh")
            world.run(for: .seconds(1))
            guard case .address(let address)? = world.sidecars[client].answers[query] else {
                throw Unanswered()
            }
            self.address = address
            world.close(port: port, of: server)
            _ = world.connect(client, to: Endpoint(address, port.port))
            world.run(for: .milliseconds(300))
            #expect(world.sidecars[client].listeners.isEmpty)
        }

        /// Whether the program gets its connection; nil while it waits.
        func dial(for duration: MonotonicTime.Duration) -> Bool? {
            let outcome = Outcome()
            world.dial(client, to: Endpoint(address, port.port)) { outcome.isConnected = $0 != nil }
            world.run(for: duration)
            return outcome.isConnected
        }

        /// Starts another client, which connects to the server's address at once and without a DNS query.
        func dialFromNewClient() -> (client: Int, outcome: Outcome) {
            let outcome = Outcome()
            let new = world.launch(world.sidecars[client].core.configuration)
            world.dial(new, to: Endpoint(address, port.port)) { outcome.isConnected = $0 != nil }
            return (new, outcome)
        }
    }

    private final class Outcome { var isConnected: Bool? }
    private struct Unanswered: Error {}

    @Test("a port that has just opened is reached at once", arguments: Seeds.through(20))
    func opened(seed: UInt64) throws {
        let pair = try Pair(seed: seed, callsPort: seed.isMultiple(of: 2))
        #expect(pair.dial(for: .milliseconds(50)) == false)
        pair.world.open(port: Self.port, of: pair.server)
        #expect(pair.dial(for: .milliseconds(50)) == true)
        #expect(pair.world.violations.isEmpty)
    }

    @Test(
        "a connection made while the callee is being asked about its port triggers a new query",
        arguments: Seeds.through(20))
    func meanwhile(seed: UInt64) throws {
        let pair = try Pair(seed: seed, callsPort: false)
        let outcome = Outcome()
        pair.world.dial(pair.client, to: Endpoint(pair.address, Self.port.port)) { _ in }
        pair.world.after(.milliseconds(1 + seed % 5)) { world in
            world.open(port: Self.port, of: pair.server)
            world.dial(pair.client, to: Endpoint(pair.address, Self.port.port)) {
                outcome.isConnected = $0 != nil
            }
        }
        pair.world.run(for: .milliseconds(100))
        #expect(outcome.isConnected == true)
    }

    @Test(
        "port queries work with a callee or a caller of the first release",
        arguments: Seeds.through(20))
    func early(seed: UInt64) throws {
        let pair = try Pair(seed: seed, callsPort: false, early: seed.isMultiple(of: 2) ? [0] : [1])
        #expect(pair.dial(for: .milliseconds(100)) == false)
        pair.world.open(port: Self.port, of: pair.server)
        #expect(pair.dial(for: .milliseconds(100)) == true)
    }

    @Test(
        "a connection that is made before the sidecar has found the callee succeeds",
        arguments: Seeds.through(20))
    func beforeLookup(seed: UInt64) throws {
        let pair = try Pair(seed: seed, callsPort: false)
        pair.world.open(port: Self.port, of: pair.server)
        let outcome = pair.dialFromNewClient().outcome
        pair.world.run(for: .milliseconds(200))
        #expect(outcome.isConnected == true)
        #expect(pair.world.violations.isEmpty)
    }

    @Test("connections to an absent callee wait only during the first search for that callee")
    func absent() throws {
        let pair = try Pair(seed: 1, callsPort: false)
        pair.world.kill(pair.server)
        let (client, outcome) = pair.dialFromNewClient()
        pair.world.run(for: .seconds(1))
        #expect(outcome.isConnected == nil)
        pair.world.run(for: .seconds(1))
        #expect(outcome.isConnected == false)
        let second = Outcome()
        pair.world.dial(client, to: Endpoint(pair.address, Self.port.port)) { second.isConnected = $0 != nil }
        #expect(second.isConnected == false)
    }

    @Test(
        "a connection to a hung or dead callee is refused in bounded time",
        arguments: Seeds.through(20))
    func silent(seed: UInt64) throws {
        let pair = try Pair(seed: seed, callsPort: false)
        pair.world.hung.insert(pair.server)
        #expect(pair.dial(for: .seconds(1)) == nil)
        if seed.isMultiple(of: 2) {
            pair.world.run(for: .seconds(5))
        } else {
            pair.world.kill(pair.server)
        }
        #expect(pair.dial(for: .seconds(6)) == false)
    }
}
