import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import Simulator
import Testing
import Workloads

/// A caller of a name that has several instances, of which not all take its calls.
@Suite struct InstanceTests {
    private static let port = MeetExchangeCutTests.port
    private static let other = ServicePort(9090, .tcp)

    private static func web(
        _ serves: [ServicePort] = [port], accepts: String = "client"
    ) -> WorkloadConfiguration {
        var configuration = WorkloadConfiguration(workload: MeetExchangeCutTests.name("web"))
        configuration.serves = serves
        configuration.accepts = [
            .init(
                from: try! IdentityPattern(parsing: accepts, namespace: "default", trustDomain: nil),
                ports: [])
        ]
        return configuration
    }

    private static func client(port: UInt16? = nil) -> WorkloadConfiguration {
        var configuration = WorkloadConfiguration(workload: MeetExchangeCutTests.name("client"))
        configuration.calls = [.init(target: MeetExchangeCutTests.name("web"), port: port)]
        return configuration
    }

    /// Connects and waits until the callee's program has the connection.
    ///
    /// - Returns: how long that took; nil where it was refused or cut.
    private static func call(
        _ world: World, _ client: Int, _ address: IPAddress, port: ServicePort = port
    ) -> MonotonicTime.Duration? {
        func count(_ event: FlowRecord.Event) -> Int {
            world.sidecars[client].records.count { $0.event == event }
        }
        let start = world.now.monotonic
        let opened = count(.open)
        let refused = count(.refused)
        guard world.connect(client, to: Endpoint(address, port.port)) != nil else { return nil }
        while count(.open) == opened, count(.refused) == refused, world.now.monotonic - start < .seconds(40) {
            world.run(for: .milliseconds(1))
        }
        return count(.open) > opened ? world.now.monotonic - start : nil
    }

    /// Asks for the name, as a program that has just started.
    private static func resolve(_ world: World, _ client: Int) throws -> IPAddress {
        let query = world.ask(client, "web.mesh")
        world.run(for: .seconds(1))
        guard case .address(let address)? = world.sidecars[client].answers[query] else {
            throw Unanswered()
        }
        return address
    }

    private struct Unanswered: Error {}

    @Test(
        "if one of two instances hangs, a caller is delayed once by a second, and no call is lost",
        arguments: Seeds.through(3, long: 20))
    func hung(seed: UInt64) throws {
        let world = World(seed: seed)
        let instances = [world.launch(Self.web()), world.launch(Self.web())]
        let client = world.launch(Self.client())
        let address = try Self.resolve(world, client)
        #expect(try #require(Self.call(world, client, address)) < .milliseconds(50))
        let used = try #require(instances.first { !world.sidecars[$0].flows.isEmpty })
        world.hung.insert(used)
        var slow = 0
        for number in 0..<40 {
            let duration = try #require(Self.call(world, client, address), "call \(number)")
            #expect(duration < .milliseconds(1_100), "call \(number)")
            if duration >= .milliseconds(50) { slow += 1 }
            world.run(for: .seconds(1))
        }
        #expect(slow == 1)
        // A caller that starts while the instance hangs is delayed only briefly.
        let late = world.launch(Self.client())
        let found = try Self.resolve(world, late)
        #expect(try #require(Self.call(world, late, found)) < .milliseconds(1_100))
        #expect(world.violations.isEmpty)
    }

    @Test(
        "an instance that isn't listening yet gets no calls while another one serves",
        arguments: Seeds.through(3, long: 20)
    )
    func starting(seed: UInt64) throws {
        let world = World(seed: seed)
        var tools: [Int] = []
        if seed.isMultiple(of: 2) { tools.append(world.launch(Self.web(), isStarting: true)) }
        let server = world.launch(Self.web())
        let client = world.launch(Self.client(port: seed.isMultiple(of: 3) ? 8080 : nil))
        let address = try Self.resolve(world, client)
        for number in 0..<60 {
            if number == 10 { tools.append(world.launch(Self.web(), isStarting: true)) }
            let duration = try #require(Self.call(world, client, address), "call \(number)")
            #expect(duration < .milliseconds(50), "call \(number)")
            world.run(for: .milliseconds(200))
        }
        #expect(tools.allSatisfy { world.sidecars[$0].bytesReceived == 0 })
        // The starting instances become ready at last, and the server ends.
        for tool in tools { world.open(port: Self.port, of: tool) }
        world.run(for: .seconds(3))
        world.kill(server)
        #expect(try #require(Self.call(world, client, address)) < .milliseconds(100))
        #expect(world.violations.isEmpty)
    }

    @Test(
        "each port goes to the instance that serves it, and to one that accepts the caller",
        arguments: Seeds.through(20)
    )
    func different(seed: UInt64) throws {
        let world = World(seed: seed)
        _ = world.launch(Self.web(accepts: "somebody"))
        _ = world.launch(Self.web([Self.port]))
        _ = world.launch(Self.web([Self.other]))
        let client = world.launch(Self.client())
        let address = try Self.resolve(world, client)
        for port in [Self.port, Self.other, Self.port] {
            #expect(try #require(Self.call(world, client, address, port: port)) < .milliseconds(50))
        }
        #expect(world.sidecars[client].core.status.calls.first?.verdicts.map(\.verdict) == [.allow, .allow])
        #expect(world.violations.isEmpty)
    }

    @Test("no call is refused during a rolling replacement of instances", arguments: Seeds.through(20))
    func rolling(seed: UInt64) throws {
        let world = World(seed: seed)
        var instances = [world.launch(Self.web()), world.launch(Self.web())]
        let client = world.launch(Self.client())
        let address = try Self.resolve(world, client)
        for round in 0..<6 {
            // The program ends before its sidecar does.
            world.close(port: Self.port, of: instances[0])
            for _ in 0..<5 {
                #expect(
                    try #require(Self.call(world, client, address), "round \(round)") < .milliseconds(100))
            }
            world.kill(instances.removeFirst())
            instances.append(world.launch(Self.web(), isStarting: true))
            for _ in 0..<5 {
                #expect(
                    try #require(Self.call(world, client, address), "round \(round)") < .milliseconds(100))
            }
            world.open(port: Self.port, of: instances[1])
            world.run(for: .seconds(1))
        }
        #expect(world.violations.isEmpty)
    }

    @Test("any number of vanished instances doesn't keep a caller from reaching a new one")
    func vanished() throws {
        let world = World(seed: 6)
        let client = world.launch(Self.client())
        var web = world.launch(Self.web())
        let address = try Self.resolve(world, client)
        for _ in 0..<Limits.providersMaximum + 2 {
            world.reset(web)
            web = world.launch(Self.web())
            world.run(for: .milliseconds(200))
        }
        #expect(Self.call(world, client, address) != nil)
    }

    @Test("an address is reached by a program that never asks for the name", arguments: Seeds.through(5))
    func addressBeforeName(seed: UInt64) throws {
        let world = World(seed: seed)
        _ = world.launch(Self.web())
        let address = try Self.resolve(world, world.launch(Self.client()))
        let client = world.launch(Self.client())
        world.run(for: .milliseconds(100))
        #expect(try #require(Self.call(world, client, address)) < .milliseconds(50))
    }
    /// Makes `count` calls, and counts them by the callee's index in `instances`.
    private static func calls(
        _ count: Int, _ world: World, _ client: Int, _ instances: [Int], _ address: IPAddress
    ) throws -> [Int] {
        var counts = instances.map { _ in 0 }
        for number in 0..<count {
            let before = instances.map { world.sidecars[$0].flows.count }
            _ = try #require(call(world, client, address), "call \(number)")
            let taken = instances.indices.first { world.sidecars[instances[$0]].flows.count > before[$0] }
            counts[try #require(taken)] += 1
            world.run(for: .milliseconds(50))
        }
        return counts
    }

    @Test(
        "the own host's instance takes the calls, else one of the own zone, else any",
        arguments: Seeds.through(20))
    func zones(seed: UInt64) throws {
        let world = World(seed: seed)
        var instances = [
            world.launch(Self.web(), host: "far", zone: "west"),
            world.launch(Self.web(), host: "old"),
            world.launch(Self.web(), host: "near", zone: "east"),
            world.launch(Self.web(), host: "own", zone: "east"),
        ]
        let client = world.launch(Self.client(), host: "own", zone: "East")
        let address = try Self.resolve(world, client)
        #expect(try Self.calls(10, world, client, instances, address) == [0, 0, 0, 10])
        let known = try #require(world.sidecars[client].core.status.calls.first).instances
        #expect(
            Set(known.map { "\($0.host ?? "-") \($0.zone?.name ?? "-") \($0.locality)" })
                == ["far west elsewhere", "old - elsewhere", "near east zone", "own east host"])
        world.kill(instances.removeLast())
        #expect(try Self.calls(10, world, client, instances, address) == [0, 0, 10])
        // The third instance hangs, and later calls don't wait for it.
        world.hung.insert(instances[2])
        _ = try #require(Self.call(world, client, address))
        let others = try Self.calls(20, world, client, instances, address)
        #expect(others[2] == 0 && others[0] + others[1] == 20, "\(others)")
        #expect(world.violations.isEmpty)
    }
}
