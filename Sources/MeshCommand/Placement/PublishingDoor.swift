// Published ports of a workload that may run anywhere, or several times: a door for each host that there is.
//
// Only one program can have a port of a host. So the workload itself publishes nothing, and a workload of mesh's own does
// on each host (`mesh/NAMESPACE-NAME`), which passes connections on to where the work is.

import Primitives
import SidecarProtocol

struct PublishingDoor {
    /// Inside the door's own network, one for each published port.
    private static let firstPort: UInt16 = 10_001

    /// The workload without its published ports, and its door; the workload alone where it has none.
    static func split(_ workload: AppliedWorkload) throws -> [AppliedWorkload] {
        let published = workload.configuration.publish
        guard !published.isEmpty else { return [workload] }
        let name = workload.wish.workload
        var door = WorkloadConfiguration(workload: name.door)
        door.isNamed = true
        door.command = DoorWay.command
        door.datapath = workload.configuration.datapath
        door.place.count = .eachHost
        for (index, publication) in published.enumerated() {
            let port = firstPort + UInt16(index)
            var own = publication
            own.target = port
            door.publish.append(own)
            let way = DoorWay(
                port: ServicePort(port, publication.port.protocol), callee: name, target: publication.target)
            door.command.append(way.word)
            let call = WorkloadConfiguration.Call(target: name, port: publication.target)
            if !door.calls.contains(call) { door.calls.append(call) }
        }
        var inner = workload
        inner.configuration.publish = []
        let targets = Set(published.map { ServicePort($0.target, $0.port.protocol) }).sorted()
        if inner.configuration.serves.isEmpty, targets.contains(where: { $0.protocol == .udp }) {
            // UDP is served by its name alone, and what others are let to find is to stay.
            inner.configuration.serves = inner.configuration.accepts.isEmpty ? targets : [.any]
        }
        inner.configuration.accepts.append(
            .init(
                from: IdentityPattern(
                    namespace: .exactly(door.workload.namespace), name: .exactly(door.workload.name)),
                ports: []))
        if !inner.configuration.serves.isEmpty, !inner.configuration.serves.contains(.any) {
            for target in targets where !inner.configuration.serves.contains(target) {
                inner.configuration.serves.append(target)
            }
        }
        return [inner, AppliedWorkload(door, source: workload.wish.source, folder: "/")]
    }
}
