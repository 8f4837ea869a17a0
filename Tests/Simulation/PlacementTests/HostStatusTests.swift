// Host statuses come from other hosts, of other versions too.

import Identity
import Placement
import Primitives
import SeededInput
import Testing
import Workloads

@Suite("Host statuses")
struct HostStatusTests {
    static func hostStatus() throws -> HostStatus {
        let web = try WorkloadName(namespace: "shop", name: "web")
        var hostStatus = HostStatus(host: "a", begun: 7)
        hostStatus.number = 3
        hostStatus.duty = .cordoned
        hostStatus.capacity.memory = 1 << 30
        hostStatus.capacity.processors = 2_000
        hostStatus.labels = ["disk": "ssd"]
        hostStatus.volumes = ["shop/data"]
        hostStatus.assignments[Slot(web, 2)] = HostStatus.InstanceAssignment(
            epoch: 4, version: .max, standing: .ready)
        hostStatus.counts[web] = HostStatus.DesiredInstanceCount(number: 3, reason: "they use 80% of 70%")
        hostStatus.details.volumeTimes = ["shop/data": 5]
        hostStatus.details.operates = ["shop/*"]
        hostStatus.details.own = [web]
        hostStatus.details.leases[web] = LeaseStatus(DurableLeaseState(TakeoverLeaseID(host: "a", time: 4)))
        hostStatus.details.leases[web]?.lapsed = LeaseTerm(epoch: 2, holder: "b")
        hostStatus.refusals[web] = HostStatus.WorkloadRefusal(version: 1, reason: "no room", kind: .failing)
        hostStatus.assignments[Slot(web, 2)]?.isOnTrial = true
        hostStatus.setbacks = [
            DeploymentProblemReport(web, version: 9, .ended("exit code 3")),
            DeploymentProblemReport(web, version: 8, .overridden(by: "b")),
            DeploymentProblemReport(web, version: 7, .notUpdated("no registry")),
        ]
        hostStatus.details.pressure = HostResourcePressure(.memory, isAcute: true)
        let line = PortPublication(port: ServicePort(80, .tcp), target: 8080, callee: PeerName(web))
        hostStatus.details.ports = [
            GatewayPortStatus(line, result: 98), GatewayPortStatus(line, result: nil),
        ]
        return hostStatus
    }

    @Test("a host status round-trips through its encoding")
    func round() throws {
        let hostStatus = try Self.hostStatus()
        #expect(try HostStatus(canonical: hostStatus.encoded()) == hostStatus)
    }

    @Test("a host status of a later version is read, and an unknown duty counts as cordoned")
    func later() throws {
        var fields = try CBORFields(try CBOR(canonical: try Self.hostStatus().encoded()), of: "sheet")
        fields[66] = .text("new")
        fields[5] = .text("sleepy")
        let read = try HostStatus(canonical: fields.item.encoded())
        #expect(read.duty == .cordoned && read.assignments.count == 1)
    }

    @Test("a truncated host status is refused")
    func damaged() throws {
        let bytes = try Self.hostStatus().encoded()
        for length in 0..<bytes.count {
            #expect(throws: (any Error).self) { try HostStatus(canonical: Array(bytes[..<length])) }
        }
    }
}
