// A host's report to all other hosts: its resources, the instances that it runs, and the instances that it has asked hosts to
// run. Only the host itself writes its report.

import Identity
import Orders
import Primitives
import Workloads

package struct HostStatus: Hashable, Sendable {
    package enum SchedulingStatus: String, Sendable {
        case open
        /// The host keeps its instances, but accepts no new ones.
        case cordoned
        /// The host hands its instances over to other hosts.
        case drained
    }

    /// An instance that the host runs, or is starting.
    package struct InstanceAssignment: Hashable, Sendable {
        package enum AssignmentPhase: UInt64, Sendable {
            case starting = 0
            case ready = 1
            /// The instance has run to completion, and must not be run again.
            case completed = 2
            /// The instance was told to stop, but is still running.
            case ending = 3
            /// The instance keeps running until its replacement is ready on another host.
            case leaving = 4
        }

        /// A counter that increases each time this instance of the workload passes to another host.
        package var epoch: UInt64
        /// The version of the spec that the instance runs.
        package var version: UInt64
        package var standing: AssignmentPhase
        /// Whether the instance is ready, but hasn't run long enough to prove that its version works.
        package var isOnTrial = false
        /// The instance's state flags, such as `started` and `healthy`, if they were set explicitly. If nil, the flags follow
        /// from the instance's phase in `standing`.
        var statedSigns: InstanceStateFlags?
        package var flags: InstanceStateFlags { statedSigns ?? InstanceStateFlags(usualFor: standing) }

        package init(epoch: UInt64, version: UInt64, standing: AssignmentPhase) {
            self.epoch = epoch
            self.version = version
            self.standing = standing
        }

        /// Whether the instance has finished its single run, successfully or not. No other host repeats the run.
        package var hasFinishedRun: Bool { standing == .completed || flags.contains(.failed) }
        /// Whether the instance is ready or has completed.
        var isServing: Bool { standing != .starting && standing != .ending }
        /// Whether the instance is ready or has completed, and has shown that its version works. A running instance shows that by
        /// passing its checks or, if it has none, normally by staying up for a while.
        var hasProvedStable: Bool { isServing && !isOnTrial }
    }

    /// A request that a host run an instance.
    package struct InstanceReservation: Hashable, Sendable {
        package var host: String
        /// The requested value of `InstanceAssignment.epoch`, which increases each time the instance passes to another host. The
        /// request is fulfilled by an assignment with this or a higher value.
        package var epoch: UInt64
    }

    /// The reason why the host doesn't accept a workload.
    package struct WorkloadRefusal: Hashable, Sendable {
        package enum RefusalCause: UInt64, Sendable {
            /// The host doesn't meet one of the workload's requirements.
            case obstacle = 0
            /// The workload failed on this host, and the host has given up the instance.
            case failed = 1
            /// The workload keeps exiting on the host, or has failed and won't be restarted. The host hasn't given the instance up.
            case failing = 2

            /// Infers why a host refused a workload from its explanation text. Hosts of earlier releases send only that text.
            init(earlier reason: String) {
                self =
                    reason.hasPrefix("it failed here: ")
                    ? .failed : reason.hasPrefix("it fails here: ") ? .failing : .obstacle
            }
        }

        /// The version of the refused spec.
        package var version: UInt64
        package var reason: String
        package var kind: RefusalCause

        package init(version: UInt64, reason: String, kind: RefusalCause = .obstacle) {
            self.version = version
            self.reason = reason
            self.kind = kind
        }
    }

    /// The number of instances that an autoscaled workload should have. The host that coordinates the workload's scaling reports it.
    package struct DesiredInstanceCount: Hashable, Sendable {
        package var number: UInt64
        /// The explanation shown to users.
        package var reason: String

        package init(number: UInt64, reason: String) {
            self.number = number
            self.reason = reason
        }
    }

    package var host: String
    /// `begun` is the wall clock time at which the host's runner started. The host may advance that time, for example after its
    /// clock was set back. `number` counts the status changes since the start. The pair determines which of a host's statuses is
    /// newer.
    package var begun: UInt64
    package var number: UInt64 = 0
    package var duty = SchedulingStatus.open
    package var capacity = PlacementSettings.ResourceRequest()
    package var labels: [String: String] = [:]
    /// The named volumes stored on the host, as `NAMESPACE/NAME`.
    package var volumes: Set<String> = []
    package var assignments: [Slot: InstanceAssignment] = [:]
    /// The instances for which this host is finding a host. Each value names the host that was asked to run the instance.
    package var reservations: [Slot: InstanceReservation] = [:]
    package var refusals: [WorkloadName: WorkloadRefusal] = [:]
    package var counts: [WorkloadName: DesiredInstanceCount] = [:]
    package var setbacks: [DeploymentProblemReport] = []
    package var details = Details()

    package init(host: String, begun: UInt64) {
        self.host = host
        self.begun = begun
    }

    func isNewer(than other: HostStatus) -> Bool { (begun, number) > (other.begun, other.number) }

    /// Returns whether the host's name or labels meet a placement condition.
    package func meetsPlacementConstraint(_ condition: PlacementSettings.HostConstraint) -> Bool {
        var value = condition.label == "host" ? host : labels[condition.label]
        // Treat `zone` and Kubernetes' names for it as aliases of one label.
        if value == nil, Zone.labels.contains(condition.label) {
            value = Zone.labels.lazy.compactMap { labels[$0] }.first
        }
        return condition.isMet(byLabelValue: value)
    }
}

// MARK: - Encoding

extension HostStatus {
    private enum FieldKey {
        static let host: UInt64 = 2
        static let begun: UInt64 = 3
        static let number: UInt64 = 4
        static let duty: UInt64 = 5
        static let capacity: UInt64 = 6
        static let labels: UInt64 = 7
        static let volumes: UInt64 = 8
        static let assignments: UInt64 = 9
        static let reservations: UInt64 = 10
        static let refusals: UInt64 = 11
        /// The keys from here on are optional, and are ignored by hosts that don't know them.
        static let counts: UInt64 = 64
        static let setbacks: UInt64 = 68
    }

    package func encoded() -> [UInt8] {
        var fields = VersionedCBORFields()
        fields.known[FieldKey.host] = .text(host)
        fields.known[FieldKey.begun] = .unsigned(begun)
        fields.known[FieldKey.number] = .unsigned(number)
        fields.known[FieldKey.duty] = .text(duty.rawValue)
        fields.known[FieldKey.capacity] = .array([.unsigned(capacity.memory), .unsigned(capacity.processors)])
        fields.known[FieldKey.labels] = .textKeyedMap(labels, as: CBOR.text)
        fields.known[FieldKey.volumes] = .texts(volumes.sorted())
        fields.known[FieldKey.assignments] = .array(
            assignments.sorted { $0.key < $1.key }.map { slot, claim -> CBOR in
                let numbers = [claim.epoch, claim.version, claim.standing.rawValue].map { CBOR.unsigned($0) }
                let signs = claim.statedSigns.map { [CBOR.unsigned($0.rawValue)] } ?? []
                let isLonger = claim.isOnTrial || !signs.isEmpty
                return .array([slot.item] + numbers + (isLonger ? [CBOR.bool(claim.isOnTrial)] + signs : []))
            })
        fields.known[FieldKey.reservations] = .array(
            reservations.sorted { $0.key < $1.key }.map { slot, ask in
                .array([slot.item, .text(ask.host), .unsigned(ask.epoch)])
            })
        fields.known[FieldKey.refusals] = .array(
            refusals.sorted { $0.key < $1.key }.map { name, refusal in
                .array([
                    .text(name.namespace), .text(name.name), .unsigned(refusal.version),
                    .text(refusal.reason), .unsigned(refusal.kind.rawValue),
                ])
            })
        if !counts.isEmpty {
            fields.known[FieldKey.counts] = .array(
                counts.sorted { $0.key < $1.key }.map { name, count in
                    .array([
                        .text(name.namespace), .text(name.name), .unsigned(count.number), .text(count.reason),
                    ])
                })
        }
        if !setbacks.isEmpty { fields.known[FieldKey.setbacks] = .array(setbacks.map(\.item)) }
        details.write(into: &fields.known)
        return fields.encoded()
    }

    package init(canonical bytes: [UInt8]) throws(VersionedCBORFields.DecodingFailure) {
        let fields = try VersionedCBORFields(
            canonical: bytes, of: "host status", keys: FieldKey.host...FieldKey.refusals,
            later: Details.keys.union([FieldKey.counts, FieldKey.setbacks])
        ).known
        do throws(CBORError) { try self.init(fields) } catch { throw .malformed(error) }
    }

    private init(_ fields: CBORFields) throws(CBORError) {
        self.init(
            host: try fields.text(FieldKey.host, "host"), begun: try fields.unsigned(FieldKey.begun, "begun"))
        number = try fields.unsigned(FieldKey.number, "number")
        // Treat an unknown scheduling status from a later release as cordoned, so that the host gets no new work.
        duty = SchedulingStatus(rawValue: try fields.text(FieldKey.duty, "duty")) ?? .cordoned
        let amounts = try CBORFields(array: fields[FieldKey.capacity], of: "capacity")
        capacity.memory = try amounts.unsigned(0)
        capacity.processors = try amounts.unsigned(1)
        labels = try fields.textKeyedMap(FieldKey.labels, "labels", as: \.asText)
        volumes = Set(try fields.texts(FieldKey.volumes, "volumes"))
        for item in try fields.array(FieldKey.assignments, "claims") {
            let row = try CBORFields(array: item, of: "claims")
            let standing = InstanceAssignment.AssignmentPhase(rawValue: try row.unsigned(3)) ?? .starting
            var claim = try InstanceAssignment(
                epoch: row.unsigned(1), version: row.unsigned(2), standing: standing)
            claim.isOnTrial = row.isTrue(4)
            claim.statedSigns = row[5]?.asUnsigned.map(InstanceStateFlags.init(rawValue:))
            assignments[try Slot(row.item(0))] = claim
        }
        for item in try fields.array(FieldKey.reservations, "asks") {
            let row = try CBORFields(array: item, of: "asks")
            reservations[try Slot(row.item(0))] = try InstanceReservation(
                host: row.text(1), epoch: row.unsigned(2))
        }
        for item in try fields.array(FieldKey.refusals, "refusals") {
            let row = try CBORFields(array: item, of: "refusals")
            let reason = try row.text(3)
            let kind = row[4]?.asUnsigned.map { WorkloadRefusal.RefusalCause(rawValue: $0) ?? .obstacle }
            refusals[try row.workloadName(0)] = WorkloadRefusal(
                version: try row.unsigned(2), reason: reason,
                kind: kind ?? WorkloadRefusal.RefusalCause(earlier: reason))
        }
        for item in try fields.optionalArray(FieldKey.counts, "counts") {
            let row = try CBORFields(array: item, of: "counts")
            counts[try row.workloadName(0)] = try DesiredInstanceCount(
                number: row.unsigned(2), reason: row.text(3))
        }
        setbacks = fields.arrayElementsSkippingInvalid(FieldKey.setbacks, as: DeploymentProblemReport.init)
        details = try Details(fields)
    }
}

extension DeployedWorkloadList {
    /// The last status that each host reported before it was removed from scheduling. Decoded from `formerHosts`, omitting
    /// statuses that this release can't decode.
    package var formerStatuses: [HostStatus] { formerHosts.compactMap { try? HostStatus(canonical: $0) } }
}
