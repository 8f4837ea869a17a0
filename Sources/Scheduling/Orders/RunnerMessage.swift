// The messages between `mesh` and mesh-runner over the runner's socket, each prefixed with its length (4 bytes, big-endian). Each
// request has one answer, except `relay` and `told`, which have none.

import Identity
import Primitives
import Workloads

package enum RunnerRequest: Hashable, Sendable {
    /// Lists this host's managed workloads and their states.
    case list
    /// Submits an encoded spec, to run one of mesh's internal workloads on this host only. If `restarts` is true, a program
    /// running with an earlier spec is restarted; otherwise the program keeps running.
    case keep([UInt8], restarts: Bool)
    /// Stops a workload that is deployed only on this host, and removes it from the managed workloads.
    case forget(WorkloadName)
    /// Stops one instance on this host, and starts it again immediately.
    case restart(Slot)
    /// Makes the runner participate in scheduling workloads across the domain's hosts.
    case takePart
    /// Submits a signed deployment order (`PlacementOrder`) that applies to all hosts of the domain.
    case place([UInt8])
    /// Requests the workload's current deployment order; answered by `order`.
    case order(WorkloadName)
    /// Requests the workload's previous deployment order.
    case formerOrder(WorkloadName)
    /// Requests the stored deployment order with the next key in sort order. Workloads' previous orders are included. Answered by
    /// `tell`, or by `done` if there is no later key.
    case orderAfter(String)
    /// Stores a newly signed copy of the deployment order that a workload had before its current one.
    case placeFormer([UInt8])
    /// Asks for the status of each host of the domain; answered by `hosts`.
    case hosts
    /// Asks for the workloads that are deployed to the domain. Answered by `RunnerResponse.placed`, or by `done` if the runner
    /// doesn't take part in the domain's scheduling.
    case placed
    /// Makes the wrapped request apply to the workloads that are deployed only on this host, instead of those deployed to the
    /// domain. The wrapped request is about deployment orders or hosts.
    indirect case own(RunnerRequest)
    /// Makes this connection the runner's channel to the key-value store that all hosts share. From then on, the runner uses the
    /// connection to send entries for that store, instead of answers.
    case relay
    /// Gives the runner an entry of the key-value store that all hosts share. An empty key means that all initial entries have
    /// been delivered.
    case told(key: String, value: [UInt8])
    /// Waits until the runner's revision differs from `after`; answered by `revision`. If `after` is 0, the answer is immediate.
    /// The revision is a counter that increases with each change of deployment orders, hosts or instances. Runners up to 0.2.0
    /// don't support this request, and close the connection.
    case watch(after: UInt64)
    /// Adds a deployment order to this connection's batch. `expecting` is the `digest` of the order that the new one is to replace.
    case stage([UInt8], expecting: UInt64)
    /// Adds the deployment order that a workload had before its current one to this connection's batch. `commit` applies the batch.
    case stageFormer([UInt8])
    /// Applies all deployment orders of the batch or none; answered by `done`, `outdated` or `refused`. Runners up to 0.3.0 close
    /// the connection on any batch request.
    case commit
}

package enum RunnerResponse: Hashable, Sendable {
    case list([ManagedWorkload])
    case done
    /// The request was rejected, with a description of the problem and its fix.
    case refused(String, fix: String)
    /// An encoded `PlacementOrder`, or nil if there is none. An order for the whole domain is signed.
    case order([UInt8]?)
    /// The status of each host, and whether it is responding.
    case hosts([HostStatusWithLiveness])
    case placed(DeployedWorkloadList)
    /// Asks the receiver to write an entry to the key-value store that all hosts share. An entry with the key `beat` or `route`
    /// is only broadcast, not stored.
    case tell(key: String, value: [UInt8])
    /// The runner's current revision, to pass to the next `watch`.
    case revision(UInt64)
    /// A `commit` was rejected, because its batch expected to replace a different deployment order than the one now stored. The
    /// string is that order's key.
    case outdated(String)
}

package struct HostStatusWithLiveness: Hashable, Sendable {
    /// The host's encoded `HostStatus`.
    package var hostStatus: [UInt8]
    package var isAlive: Bool
    /// For a host that is presumed dead, the seconds since its last heartbeat.
    package var silence: UInt64?

    package init(hostStatus: [UInt8], isAlive: Bool, silence: UInt64? = nil) {
        self.silence = silence
        self.hostStatus = hostStatus
        self.isAlive = isAlive
    }
}

/// A workload that a runner manages.
package struct ManagedWorkload: Hashable, Sendable {
    package enum State: String, Sendable {
        case running
        case ending
        /// The workload will start after a delay, or once its dependencies are met.
        case waiting
        /// The workload has exited, and isn't due to be restarted.
        case ended
        /// The workload was stopped on request.
        case stopped
    }

    package var workload: WorkloadName
    package var source: String
    package var state: State
    /// The process ID of the instance's mesh-launch, or 0 if it isn't running.
    package var process: Int32
    /// The time in this state; for a waiting instance, the time until its next start.
    package var duration: MonotonicTime.Duration
    /// The number of starts after the first.
    package var restarts: UInt64
    /// A description of how the last run ended, or empty if none has.
    package var lastEnd: String
    /// The last run's exit code as a shell reports it, with 128 + N for signal N. Nil if it is unknown.
    package var exitCode: Int32?
    /// The result of the health check, or nil if there is no check or the instance isn't running.
    package var health: Health?
    /// The instance's number, from 0.
    package var number: UInt32 = 0
    /// Whether the domain's scheduling assigned the instance to this host.
    package var isPlaced = false
    /// The time of the next scheduled start.
    package var nextRun: WallTime?
    /// Whether the instance is running but not yet ready, and so is hidden from callers.
    package var isUnready = false

    /// For instance 0 of an autoscaled workload, a description of the number of instances and the reason. Empty otherwise.
    package var scale = ""

    package var slot: Slot { Slot(workload, number) }

    package struct Health: Hashable, Sendable {
        package enum State: String, Sendable {
            /// No check has passed yet, and the startup period hasn't ended.
            case starting
            case healthy
            case unhealthy
        }

        package var state: State
        /// The message of the last failed check. A passing check clears it.
        package var reason: String

        package init(state: State, reason: String) {
            self.state = state
            self.reason = reason
        }
    }

    package init(
        workload: WorkloadName, source: String, state: State, process: Int32,
        duration: MonotonicTime.Duration,
        restarts: UInt64, lastEnd: String
    ) {
        self.workload = workload
        self.source = source
        self.state = state
        self.process = process
        self.duration = duration
        self.restarts = restarts
        self.lastEnd = lastEnd
    }
}

// MARK: - Encoding: an array of kind and fields

extension RunnerRequest {
    package func encoded() -> [UInt8] {
        func encodeWorkloadRequest(_ kind: UInt64, _ name: WorkloadName) -> CBOR {
            .array([.unsigned(kind), .text(name.namespace), .text(name.name)])
        }
        let item: CBOR =
            switch self {
            case .list: .array([.unsigned(1)])
            case .keep(let spec, let restarts): .array([.unsigned(2), .bytes(spec), .bool(restarts)])
            case .forget(let name): encodeWorkloadRequest(5, name)
            case .restart(let slot): .array([.unsigned(120), slot.item])
            case .takePart: .array([.unsigned(6)])
            case .place(let order): .array([.unsigned(7), .bytes(order)])
            case .order(let name): encodeWorkloadRequest(8, name)
            case .formerOrder(let name): encodeWorkloadRequest(13, name)
            case .orderAfter(let key): .array([.unsigned(40), .text(key)])
            case .placeFormer(let order): .array([.unsigned(41), .bytes(order)])
            case .hosts: .array([.unsigned(9)])
            case .own(let request): .array([.unsigned(15), .bytes(request.encoded())])
            case .relay: .array([.unsigned(11)])
            case .placed: .array([.unsigned(14)])
            case .watch(let revision): .array([.unsigned(16), .unsigned(revision)])
            case .stage(let order, let expected): .array([.unsigned(17), .bytes(order), .unsigned(expected)])
            case .stageFormer(let order): .array([.unsigned(18), .bytes(order)])
            case .commit: .array([.unsigned(19)])
            case .told(let key, let value): .array([.unsigned(12), .text(key), .bytes(value)])
            }
        return item.encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(bytes, of: "request")
        switch (kind, fields.count) {
        case (1, 0): self = .list
        case (2, 2): self = try .keep(fields.bytes(0, "wish"), restarts: fields.bool(1, "wish"))
        case (5, 2): self = try .forget(fields.workloadName(0, "name"))
        case (6, 0): self = .takePart
        case (7, 1): self = try .place(fields.bytes(0, "order"))
        case (8, 2): self = try .order(fields.workloadName(0, "name"))
        case (9, 0): self = .hosts
        case (11, 0): self = .relay
        case (12, 2): self = try .told(key: fields.text(0, "key"), value: fields.bytes(1, "value"))
        case (13, 2): self = try .formerOrder(fields.workloadName(0, "name"))
        case (14, 0): self = .placed
        case (15, 1):
            // Reject an `own` request that wraps another `own` request, so that decoding can't recurse without limit.
            let inner = try fields.bytes(0)
            try fields.require(!inner.starts(with: [0x82, 15]))
            self = try .own(RunnerRequest(canonical: inner))
        case (16, 1): self = try .watch(after: fields.unsigned(0, "revision"))
        case (17, 2): self = try .stage(fields.bytes(0, "order"), expecting: fields.unsigned(1, "digest"))
        case (18, 1): self = try .stageFormer(fields.bytes(0, "order"))
        case (19, 0): self = .commit
        case (40, 1): self = try .orderAfter(fields.text(0, "key"))
        case (41, 1): self = try .placeFormer(fields.bytes(0, "order"))
        case (120, 1): self = try .restart(Slot(fields.item(0)))
        default: throw fields.invalidFieldError()
        }
    }
}

extension RunnerResponse {
    package func encoded() -> [UInt8] {
        let item: CBOR =
            switch self {
            case .list(let kept): .array([.unsigned(1), .array(kept.map(\.item))])
            case .done: .array([.unsigned(2)])
            case .refused(let why, let fix): .array([.unsigned(3), .text(why), .text(fix)])
            case .order(let order): .array([.unsigned(4), order.map { .bytes($0) } ?? .null])
            case .hosts(let hosts): .array([.unsigned(5), .array(hosts.map(\.item))])
            case .tell(let key, let value): .array([.unsigned(7), .text(key), .bytes(value)])
            case .placed(let list): .array([.unsigned(8), list.item])
            case .revision(let revision): .array([.unsigned(9), .unsigned(revision)])
            case .outdated(let key): .array([.unsigned(10), .text(key)])
            }
        return item.encoded()
    }

    package init(canonical bytes: [UInt8]) throws(CBORError) {
        let (kind, fields) = try CBORFields.decodeMessage(bytes, of: "answer")
        switch (kind, fields.count) {
        case (1, 1): self = try .list(fields.array(0, "list").map(ManagedWorkload.init))
        case (2, 0): self = .done
        case (3, 2): self = try .refused(fields.text(0, "refusal"), fix: fields.text(1, "refusal"))
        case (4, 1): self = .order(fields[0]?.asBytes)
        case (5, 1): self = try .hosts(fields.array(0, "hosts").map(HostStatusWithLiveness.init))
        case (7, 2): self = try .tell(key: fields.text(0, "key"), value: fields.bytes(1, "value"))
        case (8, 1): self = try .placed(DeployedWorkloadList(fields.item(0)))
        case (9, 1): self = try .revision(fields.unsigned(0, "revision"))
        case (10, 1): self = try .outdated(fields.text(0, "key"))
        default: throw fields.invalidFieldError()
        }
    }
}

extension HostStatusWithLiveness {
    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "host")
        try self.init(hostStatus: fields.bytes(0), isAlive: fields.bool(1), silence: fields[2]?.asCounter)
    }

    fileprivate var item: CBOR {
        .array([.bytes(hostStatus), .bool(isAlive)] + (silence.map { [.unsigned($0)] } ?? []))
    }
}

extension ManagedWorkload {
    fileprivate var item: CBOR {
        var fields = CBORFields()
        fields[0] = .text(workload.namespace)
        fields[1] = .text(workload.name)
        fields[2] = .text(source)
        fields[3] = .text(state.rawValue)
        fields[4] = .unsignedBitPattern(of: process)
        fields[5] = .unsigned(duration.nanoseconds)
        fields[6] = .unsigned(restarts)
        fields[7] = .text(lastEnd)
        if number > 0 { fields[10] = .unsigned(UInt64(number)) }
        if isPlaced { fields[11] = .bool(true) }
        if isUnready { fields[13] = .bool(true) }
        if !scale.isEmpty { fields[14] = .text(scale) }
        fields[15] = exitCode.map { .unsigned(UInt64(clamping: $0)) }
        fields[12] = nextRun.map { .unsigned(UInt64(max(0, $0.milliseconds))) }
        fields[8] = health.map { .array([.text($0.state.rawValue), .text($0.reason)]) }
        return fields.item
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(item, of: "workload")
        try self.init(
            workload: fields.workloadName(0), source: fields.text(2, "source"), state: fields.enumCase(3),
            process: fields.int32FromBitPattern(4, "process"),
            duration: MonotonicTime.Duration(nanoseconds: fields.unsigned(5, "span")),
            restarts: fields.unsigned(6, "restarts"), lastEnd: fields.text(7, "last end"))
        if let parts = try? CBORFields(array: fields[8], count: 2) {
            health = try? Health(state: parts.enumCase(0), reason: parts.text(1))
        }
        if fields.has(10) { number = try fields.integer(10, "number", as: UInt32.self) }
        isPlaced = fields.isTrue(11)
        exitCode = fields[15]?.asUnsigned.map { Int32(clamping: $0) }
        isUnready = fields.isTrue(13)
        if fields.has(14) { scale = try fields.text(14, "scale") }
        nextRun = fields[12]?.asUnsigned.map { WallTime(milliseconds: Int64(clamping: $0)) }
    }
}
