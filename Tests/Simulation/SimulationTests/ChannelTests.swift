import Primitives
import SidecarLogic
import SidecarProtocol
import Simulator
import Testing
import Workloads

/// Sidecars of different workloads share channels where both ends say so, for as long as they do.
@Suite struct ChannelTests {
    private static func configuration(
        _ name: String, publishes: [String] = [], subscribes: [String] = []
    ) -> WorkloadConfiguration {
        var configuration = WorkloadConfiguration(workload: MeetExchangeCutTests.name(name))
        configuration.publishes = publishes.map { ChannelRule($0) }
        configuration.subscribes = subscribes.map { ChannelRule($0) }
        return configuration
    }

    private func flows(_ world: World, _ index: Int) -> Int { world.sidecars[index].core.status.flowCount }

    @Test(
        "a publisher reaches each instance that has a channel in common with it", arguments: Seeds.through(20)
    )
    func meet(seed: UInt64) {
        let world = World(seed: seed)
        let shop = world.launch(Self.configuration("shop", publishes: ["orders.*"]))
        let first = world.launch(Self.configuration("billing", subscribes: ["orders.new"]))
        let second = world.launch(Self.configuration("billing", subscribes: ["orders.new"]))
        let other = world.launch(Self.configuration("other", subscribes: ["news.*"]))
        let silent = world.launch(Self.configuration("silent", publishes: ["news"]))
        world.run(for: .seconds(5))
        #expect(flows(world, shop) == 2)
        for index in [first, second] {
            #expect(flows(world, index) == 1 && world.sidecars[index].bytesReceived > 0)
        }
        for index in [other, silent] { #expect(world.sidecars[index].core.status.peers.isEmpty) }
        let records = world.sidecars[first].records
        #expect(records.contains { $0.event == .open && $0.port == ServicePort(6379, .tcp) })
        #expect(world.violations.isEmpty, "\(world.violations)")
    }

    @Test(
        "a reload at either end closes the channel's flow, and restoring the config reopens it",
        arguments: Seeds.through(10))
    func reload(seed: UInt64) {
        let world = World(seed: seed)
        let shop = world.launch(Self.configuration("shop", publishes: ["orders"]))
        let billing = world.launch(Self.configuration("billing", subscribes: ["orders"]))
        let configurations = [
            shop: Self.configuration("shop", publishes: ["orders"]),
            billing: Self.configuration("billing", subscribes: ["orders"]),
        ]
        for (index, name) in [(billing, "billing"), (shop, "shop")] {
            world.run(for: .seconds(5))
            #expect(flows(world, shop) == 1 && flows(world, billing) == 1)
            world.hand(.configuration(Self.configuration(name)), to: index)
            #expect(flows(world, index) == 0)
            world.run(for: .seconds(5))
            #expect(flows(world, shop) == 0 && flows(world, billing) == 0)
            world.hand(.configuration(configurations[index]!), to: index)
        }
        world.run(for: .seconds(5))
        #expect(flows(world, shop) == 1)
        #expect(world.violations.isEmpty, "\(world.violations)")
    }

    @Test("a publisher connects to an existing subscriber once a reload adds that subscriber's channel")
    func widened() {
        let world = World(seed: 5)
        let shop = world.launch(Self.configuration("shop", publishes: ["news"]))
        _ = world.launch(Self.configuration("billing", subscribes: ["orders"]))
        world.run(for: .seconds(5))
        #expect(flows(world, shop) == 0)
        world.hand(.configuration(Self.configuration("shop", publishes: ["news", "orders"])), to: shop)
        world.run(for: .seconds(5))
        #expect(flows(world, shop) == 1)
    }

    @Test("the domain's policy cuts channels as it cuts flows")
    func policy() {
        let world = World(seed: 3)
        let shop = world.launch(Self.configuration("shop", publishes: ["orders"]))
        let billing = world.launch(Self.configuration("billing", subscribes: ["orders"]))
        world.run(for: .seconds(5))
        #expect(flows(world, billing) == 1)
        world.publish(epoch: 1, denying: [MeetExchangeCutTests.name("shop")], at: shop)
        world.run(for: .seconds(5))
        #expect(flows(world, shop) == 0 && flows(world, billing) == 0)
        #expect(world.violations.isEmpty, "\(world.violations)")
    }

    @Test("a rule about one channel leaves the others, at both ends, and the flow")
    func policyOfChannels() throws {
        let world = World(seed: 4)
        let shop = world.launch(Self.configuration("shop", publishes: ["orders.*"]))
        let billing = world.launch(Self.configuration("billing", subscribes: ["orders.*"]))
        world.run(for: .seconds(5))
        func verdicts() throws -> [Bool] {
            try [shop, billing].flatMap { index in
                let flow = try #require(world.sidecars[index].flows.keys.first)
                return ["orders.new", "orders.secret"].map {
                    world.sidecars[index].core.authorizePubSubMessage(
                        channel: Array($0.utf8), on: flow, at: world.now
                    )
                    .isAllowed
                }
            }
        }
        #expect(try verdicts() == [true, true, true, true])
        var rule = PolicyRule(.deny, name: "secret", from: .anyone, to: .anyone)
        rule.channels = ["orders.sec*"]
        world.publish(epoch: 1, denying: [], channels: [rule], at: shop)
        world.run(for: .seconds(5))
        #expect(flows(world, shop) == 1 && flows(world, billing) == 1)
        #expect(try verdicts() == [true, false, true, false])
        rule.channels = ["*"]
        world.publish(epoch: 2, denying: [], channels: [rule], at: billing)
        world.run(for: .seconds(5))
        #expect(flows(world, shop) == 0 && flows(world, billing) == 0)
        #expect(world.violations.isEmpty, "\(world.violations)")
    }

    @Test("a session that breaks is replaced", arguments: Seeds.through(10))
    func broken(seed: UInt64) {
        let world = World(seed: seed)
        let shop = world.launch(Self.configuration("shop", publishes: ["orders"]))
        let billing = world.launch(Self.configuration("billing", subscribes: ["orders"]))
        world.run(for: .seconds(3))
        world.breakLinks(between: shop, and: billing)
        world.run(for: .seconds(5))
        #expect(flows(world, shop) == 1 && flows(world, billing) == 1)
    }
}
