import Foundation
import Orders
import Primitives
import Testing
import Workloads

@testable import Runner

@Suite("Orders on a host's disk") struct StoredOrderTests {
    private let paths: MeshPaths

    init() {
        let directory = FileManager.default.temporaryDirectory.appending(path: "orders.\(UUID().uuidString)")
            .path(percentEncoded: false)
        paths = MeshPaths(runtime: directory, state: directory, config: directory, cache: directory)
    }

    private func give(
        _ subject: PlacementOrder.DeploymentAction, _ placing: PlacementContext, at second: Int64
    ) throws {
        let order = PlacementOrder(domain: nil, issuedAt: WallTime(seconds: second), subject: subject)
        try placing.acceptSubmittedDeploymentOrder(order.encodedUnsigned(), at: InstanceSupervisorTests.begin)
    }

    @Test("the next runner has each order and the spec before it; a stop needs no room, and isn't a change")
    func reads() throws {
        defer { try? FileManager.default.removeItem(atPath: paths.state) }
        let first = InstanceSupervisorTests.spec()
        let name = InstanceSupervisorTests.name
        let second = InstanceSupervisorTests.spec(.never)
        let placing = PlacementContext(own: paths) { Issue.record("\($0)") }
        try give(.run(first, isStopped: false, turn: 0), placing, at: 1)
        try give(.run(second, isStopped: false, turn: 0), placing, at: 2)
        let file = paths.deploymentOrderFile(PlacementOrder.storeKey(of: name), .host)
        func inode() throws -> Int? {
            try FileManager.default.attributesOfItem(atPath: file)[.systemFileNumber] as? Int
        }
        let before = try inode()
        try give(.run(second, isStopped: true, turn: 0), placing, at: 3)
        #expect(try inode() == before)

        try Data([1, 2]).write(to: URL(filePath: paths.deploymentOrderFile("order:run/default/torn", .host)))
        var errorOutput: [String] = []
        let next = PlacementContext(own: paths) { errorOutput.append($0) }
        #expect(next.currentDeploymentOrder(of: name)?.subject == .run(second, isStopped: true, turn: 0))
        #expect(try next.formerOrders.values.map { try PlacementOrder(unsigned: $0).spec } == [first])
        #expect(errorOutput.count == 1 && errorOutput[0].contains("torn"))
        try give(.remove(name), next, at: 4)
        #expect(PlacementContext(own: paths) { _ in }.allKeys.isEmpty)
    }

    @Test("a host alone takes a file for several hosts as it is, and heeds the labels that it was given")
    func labels() throws {
        defer { try? FileManager.default.removeItem(atPath: paths.state) }
        var spec = InstanceSupervisorTests.spec()
        spec.placement.conditions = try ["disk=ssd", "b"].map {
            try ConfigurationGrammar.parseHostConstraint($0)
        }
        let placing = PlacementContext(own: paths) { Issue.record("\($0)") }
        try give(.run(spec, isStopped: false, turn: 0), placing, at: 1)
        #expect(placing.works[spec.workload]?.placement.conditions == [])
        try give(.host("a", duty: "open", labels: ["disk": "hdd"]), placing, at: 2)
        #expect(
            PlacementContext(own: paths) { _ in }.works[spec.workload]?.placement.conditions == [
                spec.placement.conditions[0]
            ])
    }
}
