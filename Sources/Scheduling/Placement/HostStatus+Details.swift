// The details of a host status, for display and for `mesh`, which locates data by them. Other hosts go by the host's pressure,
// its keys and its copies: none begins with an empty volume while a copy of it exists.

import Identity
import Primitives
import Workloads

extension HostStatus {
    package struct Details: Hashable, Sendable {
        /// When each named volume was last in use here, in seconds since 1970; of one in use, when that began.
        package var volumeTimes: [String: UInt64] = [:]
        /// Names that an operator's key of this host may place, as `IdentityPattern` writes them.
        package var operates: [String] = []
        /// Workloads that the host keeps for itself alone.
        package var own: Set<WorkloadName> = []
        /// Workloads whose images it has. Empty on hosts of earlier releases.
        package var imagesOf: Set<WorkloadName> = []
        /// Workloads whose images for its processor it lacks, and could have from a registry alone.
        package var needsRegistry: Set<WorkloadName> = []
        /// The namespaces whose applied files it has.
        package var filesOf: Set<String> = []
        package var runs: [Slot: RunRecord] = [:]
        /// The epochs of its volumes, and the copies that it keeps of other hosts' volumes.
        package var volumeRecords: [VolumeRecord] = []
        /// By `NAMESPACE/NAME`. Nil on hosts of earlier releases, which know neither lineages nor the roles of mounts.
        package var lineages: [String: LineageRecord]?
        /// Tells the machine from others that have had its name; 0 where unknown.
        package var machine: UInt64 = 0
        /// Whether it can send and keep copies of volumes; hosts of earlier releases can't.
        package var copiesVolumes = false
        /// In the order of their slots. Nil on hosts of earlier releases, which answer no queries of other hosts either.
        package var instances: [InstanceStatus]?
        /// The host's part in the lease of each workload with `takeover`.
        package var leases: [WorkloadName: LeaseStatus] = [:]
        package var pressure: HostPressure?
        /// The ports of its gateway. Nil on hosts of earlier releases, which have none and update no images.
        package var ports: [GatewayPort]?
        /// The workloads whose own files look like data, while the host shuts down and just after its boot. Other hosts leave
        /// them to this one for `Limits.rebootDuration`.
        package var returning: Set<WorkloadName> = []
        /// Tells which behaviour other hosts may rely on; 0 up to release 0.3.0.
        package var generation: UInt64 = 0

        /// Such a host counts majorities among the invited hosts, reports whether a program reads its input, and knows the
        /// groups of projects.
        package static let projectsGeneration: UInt64 = 1
        /// Such a host also runs workloads with HTTP ports.
        package static let httpGeneration: UInt64 = 2
        /// The host lists and ends one-off runs.
        package static let runsGeneration: UInt64 = 3
        /// The host's sidecars mark forwarded outside clients, and read `WorkloadConfiguration.needsWideSyntax`.
        package static let originsGeneration: UInt64 = 4
        package static let currentGeneration: UInt64 = originsGeneration

        package init() {}

        package func mayOperate(_ name: WorkloadName) -> Bool {
            operates.contains {
                (try? IdentityPattern(parsing: $0, namespace: "default", trustDomain: nil))?.matches(name)
                    == true
            }
        }

        /// The host's copies that hold any of these volumes.
        package func copies(of volumes: [String]) -> [VolumeRecord] {
            volumeRecords.filter { $0.isCopy && $0.volumes.contains(where: volumes.contains) }
        }

        /// Of a volume that lies here; nil where no order has given it one.
        package func record(of volume: String) -> VolumeRecord? {
            volumeRecords.first { !$0.isCopy && $0.volumes == [volume] }
        }

        private enum Key {
            static let volumeTimes: UInt64 = 80
            static let operates: UInt64 = 82
            static let own: UInt64 = 84
            static let instances: UInt64 = 180
            static let volumeRecords: UInt64 = 120
            static let lineages: UInt64 = 122
            static let machine: UInt64 = 124
            static let imagesOf: UInt64 = 126
            static let needsRegistry: UInt64 = 128
            static let filesOf: UInt64 = 130
            static let runs: UInt64 = 132
            static let generation: UInt64 = 134
            static let returning: UInt64 = 136
            static let leases: UInt64 = 160
            static let pressure: UInt64 = 140
            static let ports: UInt64 = 142
        }

        /// Passed over by hosts that don't know them.
        static let keys: Set<UInt64> = [
            Key.volumeTimes, Key.operates, Key.own, Key.volumeRecords, Key.pressure, Key.ports, Key.leases,
            Key.instances, Key.lineages, Key.machine, Key.imagesOf, Key.needsRegistry, Key.filesOf, Key.runs,
            Key.generation, Key.returning,
        ]

        func write(into fields: inout CBORFields) {
            if !volumeTimes.isEmpty {
                fields[Key.volumeTimes] = .array(
                    volumeTimes.sorted { $0.key < $1.key }.map {
                        .array([.text($0.key), .unsigned($0.value)])
                    })
            }
            fields[Key.instances] = instances.map { .array($0.map(\.item)) }
            if copiesVolumes { fields[Key.volumeRecords] = .array(volumeRecords.map(\.item)) }
            fields[Key.lineages] = lineages.map { .members($0) { $0.item } }
            if machine != 0 { fields[Key.machine] = .unsigned(machine) }
            if generation != 0 { fields[Key.generation] = .unsigned(generation) }
            if !leases.isEmpty {
                fields[Key.leases] = .array(
                    leases.sorted { $0.key < $1.key }.map { .array([Slot($0.key).item, $0.value.item]) })
            }
            fields[Key.pressure] = pressure.map(\.item)
            fields[Key.ports] = ports.map { .array($0.map(\.item)) }
            if !operates.isEmpty { fields[Key.operates] = .texts(operates) }
            if !filesOf.isEmpty { fields[Key.filesOf] = .texts(filesOf.sorted()) }
            if !runs.isEmpty { fields[Key.runs] = runs.item }
            for (key, names) in [
                (Key.own, own), (Key.imagesOf, imagesOf), (Key.needsRegistry, needsRegistry),
                (Key.returning, returning),
            ] where !names.isEmpty {
                fields[key] = .array(names.sorted().map { .array([.text($0.namespace), .text($0.name)]) })
            }
        }

        init(_ fields: CBORFields) throws(CBORError) {
            let name = "details of a host"
            for item in try fields.optionalArray(Key.volumeTimes, name) {
                let row = try CBORFields(array: item, of: "volume times")
                volumeTimes[try row.text(0)] = try row.unsigned(1)
            }
            pressure = fields[Key.pressure].flatMap(HostPressure.init)
            ports = fields[Key.ports].map(GatewayPort.list)
            instances = fields[Key.instances]?.asArray?.compactMap(InstanceStatus.init)
            copiesVolumes = fields.has(Key.volumeRecords)
            if fields.has(Key.lineages) {
                lineages = try fields.members(Key.lineages, name) { try? LineageRecord($0) }
            }
            machine = fields[Key.machine]?.asUnsigned ?? 0
            generation = fields[Key.generation]?.asUnsigned ?? 0
            volumeRecords = try fields.optionalArray(Key.volumeRecords, name).map(VolumeRecord.init)
            for item in try fields.optionalArray(Key.leases, name) {
                let row = try CBORFields(array: item, of: "leases")
                leases[try Slot(row.item(0)).workload] = try LeaseStatus(row.item(1))
            }
            if fields.has(Key.operates) { operates = try fields.texts(Key.operates, "operated names") }
            func workloads(_ key: UInt64) throws(CBORError) -> Set<WorkloadName> {
                Set(
                    try fields.optionalArray(key, name).map { (item) throws(CBORError) in
                        try CBORFields(array: item, of: "workloads").workload(0)
                    })
            }
            own = try workloads(Key.own)
            imagesOf = try workloads(Key.imagesOf)
            needsRegistry = try workloads(Key.needsRegistry)
            returning = try workloads(Key.returning)
            if fields.has(Key.filesOf) {
                filesOf = Set(try fields.texts(Key.filesOf, "namespaces with files"))
            }
            runs = try [Slot: RunRecord](runs: fields.optionalArray(Key.runs, name))
        }
    }
}

extension HostStatus {
    /// Whether the host has an instance of the workload that hasn't ended.
    package func runs(_ name: WorkloadName) -> Bool {
        assignments.contains { $0.key.workload == name && !$0.value.isOver }
    }
}
