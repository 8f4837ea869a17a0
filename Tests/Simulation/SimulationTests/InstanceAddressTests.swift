import Identity
import Primitives
import SidecarLogic
import SidecarProtocol
import Simulator
import Testing
import Workloads

/// Instances with addresses of their own. The world checks at each flow that an instance's address leads to its label.
@Suite struct InstanceAddressTests {
    private static let port = MeetExchangeCutTests.port
    private static let name = MeetExchangeCutTests.name("web")

    private final class Group {
        let world: World
        /// By label.
        var instances: [Int: Int] = [:]
        private(set) var client = 0
        private let listNames: [String]

        init(seed: UInt64, count: Int, listNames: [String] = [], port: UInt16? = nil) {
            world = World(seed: seed)
            self.listNames = listNames
            for label in 1...count { start(label) }
            var configuration = WorkloadConfiguration(workload: MeetExchangeCutTests.name("client"))
            configuration.calls = [.init(target: name, port: port)]
            client = world.launch(configuration)
            world.run(for: .seconds(1))
        }

        func start(_ label: Int) {
            var configuration = WorkloadConfiguration(workload: name)
            configuration.serves = [port]
            configuration.accepts = [.init(from: IdentityPattern(namespace: .any, name: .any), ports: [])]
            configuration.calls = [.init(target: name, port: nil)]
            let tag = InstanceAddressHashInput(label: "\(label)", salt: 0)
            instances[label] = world.launch(
                configuration, statement: InstanceAddressAndDNSInfo(tag, listNames: listNames))
        }

        func address(_ label: Int) -> IPAddress { world.sidecars[instances[label]!].core.ownAddress! }

        func resolve(_ name: String, in asker: Int? = nil) -> [IPAddress] {
            let query = world.ask(asker ?? client, name)
            world.run(for: .seconds(2))
            switch world.sidecars[asker ?? client].answers[query] {
            case .address(let address)?: return [address]
            case .addresses(let addresses)?: return addresses
            default: return []
            }
        }

        /// The labels of the instances that have got a further flow after this long.
        func call(_ address: IPAddress, within seconds: UInt64 = 3, meanwhile: () -> Void = {}) -> [Int] {
            func counts() -> [Int: Int] {
                instances.mapValues { world.sidecars[$0].records.count { $0.event == .open } }
            }
            let before = world.sidecars.map { $0.records.count { $0.event == .open } }
            world.dial(client, to: Endpoint(address, port.port)) { _ in }
            meanwhile()
            world.run(for: .seconds(seconds))
            for flow in world.sidecars[client].flows.keys.sorted() { world.hangUp(flow, of: client) }
            return counts().filter { label, count in
                count > (instances[label]! < before.count ? before[instances[label]!] : 0)
            }.keys.sorted()
        }
    }

    @Test("the service's name is one address, and other names list or single out instances")
    func names() {
        let group = Group(seed: 1, count: 3, listNames: ["all"])
        let own = (1...3).map(group.address)
        #expect(Set(own).count == 3)
        let service = group.resolve("web")
        #expect(service.count == 1 && !own.contains(service[0]) && group.resolve("web.mesh") == service)
        #expect(Set(group.resolve("tasks.web")) == Set(own))
        for name in ["web-2", "default-web-2", "default_web_2", "web.i--2.mesh", "web.i--2.default.mesh"] {
            #expect(group.resolve(name) == [own[1]], "\(name)")
        }
        for name in ["web-4", "default-web-4", "web.i--4.mesh", "tasks.other"] {
            #expect(group.resolve(name).isEmpty, "\(name)")
        }
        let siblings = group.resolve("web", in: group.instances[2])
        #expect(siblings.first == own[1] && Set(siblings) == Set(own))
        #expect(group.resolve("web.mesh", in: group.instances[2]) == [own[1]])
        #expect(Set(Group(seed: 1, count: 3, listNames: ["*"]).resolve("web")) == Set(own))
    }

    @Test("a callee sees the calling instance's address, and its name")
    func callers() {
        let group = Group(seed: 2, count: 2)
        let (first, second) = (group.instances[1]!, group.instances[2]!)
        #expect(group.world.connect(first, to: Endpoint(group.address(2), Self.port.port)) != nil)
        group.world.run(for: .seconds(1))
        #expect(group.world.sidecars[second].records.last?.source.endpoint?.address == group.address(1))
        let reversed = "\(group.address(1))".split(separator: ".").reversed().joined(separator: ".")
        let query = group.world.ask(second, reversed + ".in-addr.arpa", kind: .ptr)
        #expect(group.world.sidecars[second].answers[query] == .pointer("web.i--1.mesh"))
    }

    @Test(
        "an address that was never resolved leads to its instance, also beyond the session limit",
        arguments: [nil, 8080])
    func unresolved(port: UInt16?) {
        let group = Group(seed: 3, count: 12, port: port)
        for label in 1...12 { #expect(group.call(group.address(label), within: 1) == [label]) }
        #expect(group.world.violations.isEmpty)
    }

    @Test(
        "an instance's flows wait while it is replaced, and are refused after a crash",
        arguments: Seeds.through(5))
    func changes(seed: UInt64) {
        let group = Group(seed: seed, count: 3 + Int(seed % 2) * 7)
        let world = group.world
        for _ in 0..<6 {
            let label = 1 + Int(world.random.next() % UInt64(group.instances.count))
            let (address, former) = (group.address(label), group.instances[label]!)
            #expect(group.call(address, within: 1) == [label])
            switch world.random.next() % 3 {
            case 0:
                world.hand(.leaving, to: former)
                world.run(for: .milliseconds(200))
                world.kill(former)
                let reached = group.call(address, within: 2) {
                    world.run(for: .seconds(5))
                    group.start(label)
                }
                #expect(reached == [label])
            case 1:
                world.kill(former)
                #expect(group.call(address).isEmpty)
                group.start(label)
            default:
                // After a partition two instances have one label, and one of them gets all flows.
                group.start(label)
                world.run(for: .seconds(1))
                #expect(Set((0..<4).map { _ in group.call(address, within: 1) }).count == 1)
                world.kill(former)
            }
            world.run(for: .seconds(2))
            #expect(group.address(label) == address)
        }
        #expect(world.violations.isEmpty)
    }
}
