// The details of a host status. Many details are for display, and for `mesh` to locate data. Other hosts act on some details,
// such as resource pressure, leases, job runs, keys and volume copies. For example, a host normally doesn't start a workload with
// an empty volume while a copy of that volume exists.

import Identity
import Primitives
import Workloads

extension HostStatus {
    package struct Details: Hashable, Sendable {
        /// When each named volume was last in use on the host, in seconds since 1970. For a volume in use, when that use began.
        package var volumeTimes: [String: UInt64] = [:]
        /// The patterns of the workload names that the host's operator key may deploy. Each element is the text of an
        /// `IdentityPattern`.
        package var operates: [String] = []
        /// The workloads that are deployed to this host alone. The scheduler for the whole domain doesn't place these workloads.
        package var own: Set<WorkloadName> = []
        /// The workloads whose images the host has. Empty on hosts of earlier releases.
        package var imagesOf: Set<WorkloadName> = []
        /// The workloads whose images the host lacks for its CPU architecture, and could get only from a registry.
        package var needsRegistry: Set<WorkloadName> = []
        /// The namespaces for which this host has the project files that were most recently applied.
        package var filesOf: Set<String> = []
        package var runs: [Slot: JobRunRecord] = [:]
        /// The host's records of its own volumes, and of the copies that it stores of other hosts' volumes. Each record has an
        /// `epoch`, which increases when the volume moves to another host.
        package var volumeRecords: [VolumeRecord] = []
        /// The identity and version history of each volume, by `NAMESPACE/NAME`. Nil on hosts of earlier releases, which support
        /// neither these histories nor `Mount.StorageRole`.
        package var lineages: [String: VolumeIdentityRecord]?
        /// An ID that distinguishes the machine from others that have had the same host name, or 0 if unknown.
        package var machine: UInt64 = 0
        /// Whether the host can send and store copies of volumes. Hosts of earlier releases can't.
        package var copiesVolumes = false
        /// The status of the host's instances, sorted by workload and instance number. The list omits mesh's own workloads, and
        /// has at most `Limits.shownInstancesMaximum` entries. Nil if the host runs an earlier release; such a host also doesn't
        /// answer other hosts' queries.
        package var instances: [InstanceStatus]?
        /// For each workload that fails over automatically (`takeover`), the host's state of the expiring permission to run the
        /// workload, such as whether the host holds it.
        package var leases: [WorkloadName: LeaseStatus] = [:]
        /// The state of each volume with `sync` whose home is this host, by `NAMESPACE/NAME`.
        package var syncStatuses: [String: VolumeSyncStatus] = [:]
        /// Whether the host's user can't open /dev/fuse, so that the host can't run a service with `sync`.
        package var lacksFUSE: Bool = false
        package var pressure: HostResourcePressure?
        /// The ports that the host's gateway publishes. Nil on hosts of earlier releases, which have no gateway and don't update
        /// images.
        package var ports: [GatewayPortStatus]?
        /// The workloads that this host wants to keep across a reboot, because their own files appear to hold data. Other hosts
        /// wait for `Limits.rebootDuration` before taking these workloads over. The list is set while the host shuts down and
        /// just after it boots.
        package var returning: Set<WorkloadName> = []
        /// The host's feature level, which tells other hosts what behaviour they may rely on. 0 up to release 0.3.0.
        package var generation: UInt64 = 0

        /// The lowest feature level (`generation`) at which a host does three things. The host counts majorities only among the
        /// hosts that were invited to run a workload. The host reports whether a program reads its standard input. And the host
        /// can snapshot a project's services together even if they share no volume.
        package static let projectsGeneration: UInt64 = 1
        /// The lowest feature level at which a host runs workloads with HTTP ports.
        package static let httpGeneration: UInt64 = 2
        /// The feature level from which a host can list and stop one-off runs.
        package static let runsGeneration: UInt64 = 3
        /// The lowest feature level at which a host's sidecars mark the flows that they forward for clients outside the mesh.
        /// From this level on, the sidecars can also read configs for which `WorkloadConfiguration.needsExtendedHTTPSyntax` is
        /// true.
        package static let originsGeneration: UInt64 = 4
        /// The lowest feature level at which a host runs workloads whose configs name pools.
        package static let poolsGeneration: UInt64 = 5
        /// The lowest feature level at which a host knows the key `sync`.
        package static let syncGeneration: UInt64 = 6
        package static let currentGeneration: UInt64 = syncGeneration

        package init() {}

        package func hasOperatorKey(for name: WorkloadName) -> Bool {
            operates.contains {
                (try? IdentityPattern(parsing: $0, namespace: "default", trustDomain: nil))?.matches(name)
                    == true
            }
        }

        /// Returns the host's volume copies that contain any of these volumes.
        package func volumeCopies(containingAnyOf volumes: [String]) -> [VolumeRecord] {
            volumeRecords.filter { $0.isCopy && $0.volumes.contains(where: volumes.contains) }
        }

        /// Returns the host's `VolumeRecord` for one of its own volumes; copies of other hosts' volumes don't count. Returns nil
        /// if no deployment has created that record.
        package func volumeRecord(of volume: String) -> VolumeRecord? {
            volumeRecords.first { !$0.isCopy && $0.volumes == [volume] }
        }

        private enum FieldKey {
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
            static let syncStatuses: UInt64 = 162
            static let lacksFUSE: UInt64 = 164
        }

        /// The CBOR map keys under which these details are encoded. The keys are even and above 63, so a host ignores those that
        /// it doesn't know.
        static let keys: Set<UInt64> = [
            FieldKey.volumeTimes, FieldKey.operates, FieldKey.own, FieldKey.volumeRecords, FieldKey.pressure,
            FieldKey.ports, FieldKey.leases,
            FieldKey.instances, FieldKey.lineages, FieldKey.machine, FieldKey.imagesOf,
            FieldKey.needsRegistry, FieldKey.filesOf, FieldKey.runs,
            FieldKey.generation, FieldKey.returning, FieldKey.syncStatuses, FieldKey.lacksFUSE,
        ]

        func write(into fields: inout CBORFields) {
            if !volumeTimes.isEmpty {
                fields[FieldKey.volumeTimes] = .array(
                    volumeTimes.sorted { $0.key < $1.key }.map {
                        .array([.text($0.key), .unsigned($0.value)])
                    })
            }
            fields[FieldKey.instances] = instances.map { .array($0.map(\.item)) }
            if copiesVolumes { fields[FieldKey.volumeRecords] = .array(volumeRecords.map(\.item)) }
            fields[FieldKey.lineages] = lineages.map { .textKeyedMap($0) { $0.item } }
            if machine != 0 { fields[FieldKey.machine] = .unsigned(machine) }
            if generation != 0 { fields[FieldKey.generation] = .unsigned(generation) }
            if !leases.isEmpty {
                fields[FieldKey.leases] = .array(
                    leases.sorted { $0.key < $1.key }.map { .array([Slot($0.key).item, $0.value.item]) })
            }
            if !syncStatuses.isEmpty {
                fields[FieldKey.syncStatuses] = .textKeyedMap(syncStatuses, as: \.item)
            }
            if lacksFUSE { fields[FieldKey.lacksFUSE] = .bool(true) }
            fields[FieldKey.pressure] = pressure.map(\.item)
            fields[FieldKey.ports] = ports.map { .array($0.map(\.item)) }
            if !operates.isEmpty { fields[FieldKey.operates] = .texts(operates) }
            if !filesOf.isEmpty { fields[FieldKey.filesOf] = .texts(filesOf.sorted()) }
            if !runs.isEmpty { fields[FieldKey.runs] = runs.item }
            for (key, names) in [
                (FieldKey.own, own), (FieldKey.imagesOf, imagesOf), (FieldKey.needsRegistry, needsRegistry),
                (FieldKey.returning, returning),
            ] where !names.isEmpty {
                fields[key] = .array(names.sorted().map { .array([.text($0.namespace), .text($0.name)]) })
            }
        }

        init(_ fields: CBORFields) throws(CBORError) {
            let name = "details of a host"
            for item in try fields.optionalArray(FieldKey.volumeTimes, name) {
                let row = try CBORFields(array: item, of: "volume times")
                volumeTimes[try row.text(0)] = try row.unsigned(1)
            }
            pressure = fields[FieldKey.pressure].flatMap(HostResourcePressure.init)
            ports = fields[FieldKey.ports].map(GatewayPortStatus.decodeList)
            instances = fields[FieldKey.instances]?.asArray?.compactMap(InstanceStatus.init)
            copiesVolumes = fields.has(FieldKey.volumeRecords)
            if fields.has(FieldKey.lineages) {
                lineages = try fields.textKeyedMap(FieldKey.lineages, name) { try? VolumeIdentityRecord($0) }
            }
            syncStatuses = fields.mapEntriesSkippingInvalid(FieldKey.syncStatuses) {
                try? VolumeSyncStatus($0)
            }
            lacksFUSE = fields.isTrue(FieldKey.lacksFUSE)
            machine = fields[FieldKey.machine]?.asUnsigned ?? 0
            generation = fields[FieldKey.generation]?.asUnsigned ?? 0
            volumeRecords = try fields.optionalArray(FieldKey.volumeRecords, name).map(VolumeRecord.init)
            for item in try fields.optionalArray(FieldKey.leases, name) {
                let row = try CBORFields(array: item, of: "leases")
                leases[try Slot(row.item(0)).workload] = try LeaseStatus(row.item(1))
            }
            if fields.has(FieldKey.operates) {
                operates = try fields.texts(FieldKey.operates, "operated names")
            }
            func decodeWorkloadNames(_ key: UInt64) throws(CBORError) -> Set<WorkloadName> {
                Set(
                    try fields.optionalArray(key, name).map { (item) throws(CBORError) in
                        try CBORFields(array: item, of: "workloads").workloadName(0)
                    })
            }
            own = try decodeWorkloadNames(FieldKey.own)
            imagesOf = try decodeWorkloadNames(FieldKey.imagesOf)
            needsRegistry = try decodeWorkloadNames(FieldKey.needsRegistry)
            returning = try decodeWorkloadNames(FieldKey.returning)
            if fields.has(FieldKey.filesOf) {
                filesOf = Set(try fields.texts(FieldKey.filesOf, "namespaces with files"))
            }
            runs = try [Slot: JobRunRecord](runs: fields.optionalArray(FieldKey.runs, name))
        }
    }
}

extension HostStatus {
    /// Returns whether the host has an instance of the workload that hasn't finished.
    package func hasActiveInstance(_ name: WorkloadName) -> Bool {
        assignments.contains { $0.key.workload == name && !$0.value.hasFinishedRun }
    }
}
