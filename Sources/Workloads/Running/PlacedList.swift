// The workloads that standing orders name, as one host's runner knows them: its answer to `mesh`.

import Identity
import Primitives

package struct PlacedList: Hashable, Sendable {
    package struct Work: Hashable, Sendable {
        package var workload: WorkloadName
        /// The file that it was applied from, on the host where that was.
        package var source = ""
        /// Its only host; empty where any may have it.
        package var home: String { place.home }
        package var version: UInt64 = 0
        /// With no instances while it is stopped.
        package var place = PlaceSettings()
        package var needs: [Need] = []
        /// Named volumes that it has, as `NAMESPACE/NAME`.
        package var volumes: [String] = []
        /// Whether anything of it is to run.
        package var isWanted: Bool { place.count != .number(0) }

        package init(_ workload: WorkloadName) { self.workload = workload }
    }

    /// The runner's own.
    package var host = ""
    package var works: [Work] = []
    /// Whether the hosts' shared state was heard; else these are those of an earlier time.
    package var isHeard = false
    /// The last `HostStatus` of each host that was given up since.
    package var formerHosts: [[UInt8]] = []

    package init() {}
}

extension PlacedList {
    var item: CBOR {
        .array([
            .array(works.map(\.item)), .bool(isHeard), .array(formerHosts.map { .bytes($0) }), .text(host),
        ])
    }

    init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 4, case .array(let works) = parts[0],
            case .bool(let isHeard) = parts[1], case .array(let hosts) = parts[2],
            case .text(let own) = parts[3]
        else { throw .unexpected(field: "placed workloads") }
        for work in works { self.works.append(try Work(work)) }
        (self.isHeard, host) = (isHeard, own)
        for host in hosts {
            guard case .bytes(let hostStatus) = host else { throw .unexpected(field: "host") }
            formerHosts.append(hostStatus)
        }
    }
}

extension PlacedList.Work {
    fileprivate var item: CBOR {
        .array([
            .text(workload.namespace), .text(workload.name), .text(source), .unsigned(version),
            .array(volumes.map { .text($0) }), place.item, .array(needs.map(\.item)),
        ])
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 7, case .text(let namespace) = parts[0],
            case .text(let name) = parts[1], case .text(let source) = parts[2],
            case .unsigned(let version) = parts[3], case .array(let volumes) = parts[4],
            case .array(let needs) = parts[6],
            let workload = try? WorkloadName(namespace: namespace, name: name)
        else { throw .unexpected(field: "placed workload") }
        self.init(workload)
        (self.source, self.version, place) = (source, version, try PlaceSettings(parts[5]))
        for need in needs { self.needs.append(try Need(need)) }
        for volume in volumes {
            guard case .text(let name) = volume else { throw .unexpected(field: "volume") }
            self.volumes.append(name)
        }
    }
}

extension WorkloadName {
    /// The workload whose state all hosts of a domain share.
    package static let domainStore = try! WorkloadName(namespace: "mesh", name: "hosts")
}
