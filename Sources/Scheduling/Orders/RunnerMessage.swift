// The messages between `mesh` and mesh-runner, over the runner's socket: 4 bytes of length, big-endian, then one of these. Each
// request has one answer.

import Identity
import Primitives
import Workloads

package enum RunnerRequest: Hashable, Sendable {
    /// Lists this host's managed workloads and their states.
    case list
    /// An order for this host alone, for one of mesh's own workloads. `restarts`: a program that runs by an earlier spec is
    /// started again; without it, it goes on.
    case keep([UInt8], restarts: Bool)
    /// End it, and forget it.
    case forget(WorkloadName)
    /// End one instance of this host, and start it at once.
    case restart(Slot)
    /// Take part in deciding which host of the domain runs what.
    case takePart
    /// A signed `PlacementOrder`, for all hosts.
    case place([UInt8])
    /// The order about this workload that holds; answered by `order`.
    case order(WorkloadName)
    /// Asks for the workload's previous order.
    case formerOrder(WorkloadName)
    /// Asks for the next current or former order after this key; answered by `tell`, or `done` at the end.
    case orderAfter(String)
    /// Stores a workload's previous order, signed again.
    case placeFormer([UInt8])
    /// Asks for the status of each host of the domain; answered by `hosts`.
    case hosts
    /// Asks for the workloads that the hosts of the domain are to run; answered by `placed`.
    case placed
    /// A request about orders and hosts, for the orders of this host alone.
    indirect case own(RunnerRequest)
    /// Marks the connection as that of the relay to the hosts' shared state. From now on it gets no answers, only entries to
    /// write.
    case relay
    /// An entry of the hosts' shared state. An empty key marks the end of the initial entries.
    case told(key: String, value: [UInt8])
    /// Answered by `revision` once the runner's revision differs from this one, and so at once for 0. The revision rises with each
    /// change of orders, hosts or instances. Runners up to 0.2.0 close the connection instead.
    case watch(after: UInt64)
    /// Adds an order to this connection's batch, with the `digest` of the order that it is to replace.
    case stage([UInt8], expecting: UInt64)
    /// Adds a workload's previous order to the batch.
    case stageFormer([UInt8])
    /// Takes all orders of the batch, or none; answered by `done`, `outdated` or `refused`. Runners up to 0.3.0 close the
    /// connection at the requests of a batch.
    case commit
}

package enum RunnerAnswer: Hashable, Sendable {
    case list([ManagedWorkload])
    case done
    /// The problem, and what to do.
    case refused(String, fix: String)
    /// A signed `PlacementOrder`; nil where there is none.
    case order([UInt8]?)
    /// The host statuses, and whether each host answers.
    case hosts([PlacedHost])
    case placed(PlacedList)
    /// Write this into the hosts' shared state; `beat` is only broadcast there.
    case tell(key: String, value: [UInt8])
    /// The revision to name in the next `watch`.
    case revision(UInt64)
    /// The key of an order that isn't the one that a batch expects.
    case outdated(String)
}

package struct PlacedHost: Hashable, Sendable {
    /// A `HostStatus`.
    package var hostStatus: [UInt8]
    package var isAlive: Bool
    /// Of a host that is taken for dead: the seconds since its last heartbeat.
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
        /// The workload is started after a pause, or once its needs are met.
        case waiting
        /// The workload has ended, and was not to be started again.
        case ended
        /// Somebody stopped it.
        case stopped
    }

    package var workload: WorkloadName
    package var source: String
    package var state: State
    /// The process id of its mesh-launch; 0 if none runs.
    package var process: Int32
    /// The time in this state; for a waiting instance, the time until its next start.
    package var duration: MonotonicTime.Duration
    /// Starts after the first one.
    package var restarts: UInt64
    /// How its last run ended; empty where none has.
    package var lastEnd: String
    /// The same as a shell would report it, with 128 + N for a signal; nil if it is unknown.
    package var exitCode: Int32?
    /// Nil if there is no check, or nothing runs.
    package var health: Health?
    /// The instance's number, from 0.
    package var number: UInt32 = 0
    /// Whether the hosts of the domain have decided that it runs here.
    package var isPlaced = false
    /// When its schedule has it started next.
    package var nextRun: WallTime?
    /// The instance runs, but is still hidden from callers.
    package var isUnready = false

    /// How many instances there are and why, for an autoscaled workload; empty for all others.
    package var scale = ""

    package var slot: Slot { Slot(workload, number) }

    package struct Health: Hashable, Sendable {
        package enum State: String, Sendable {
            /// No check has passed yet, and the time to start isn't over.
            case starting
            case healthy
            case unhealthy
        }

        package var state: State
        /// The message of the last failed check.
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
        func about(_ kind: UInt64, _ name: WorkloadName) -> CBOR {
            .array([.unsigned(kind), .text(name.namespace), .text(name.name)])
        }
        let item: CBOR =
            switch self {
            case .list: .array([.unsigned(1)])
            case .keep(let spec, let restarts): .array([.unsigned(2), .bytes(spec), .bool(restarts)])
            case .forget(let name): about(5, name)
            case .restart(let slot): .array([.unsigned(120), slot.item])
            case .takePart: .array([.unsigned(6)])
            case .place(let order): .array([.unsigned(7), .bytes(order)])
            case .order(let name): about(8, name)
            case .formerOrder(let name): about(13, name)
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
        let (kind, fields) = try CBORFields.message(bytes, of: "request")
        switch (kind, fields.count) {
        case (1, 0): self = .list
        case (2, 2): self = try .keep(fields.bytes(0, "wish"), restarts: fields.bool(1, "wish"))
        case (5, 2): self = try .forget(fields.workload(0, "name"))
        case (6, 0): self = .takePart
        case (7, 1): self = try .place(fields.bytes(0, "order"))
        case (8, 2): self = try .order(fields.workload(0, "name"))
        case (9, 0): self = .hosts
        case (11, 0): self = .relay
        case (12, 2): self = try .told(key: fields.text(0, "key"), value: fields.bytes(1, "value"))
        case (13, 2): self = try .formerOrder(fields.workload(0, "name"))
        case (14, 0): self = .placed
        case (15, 1):
            // This request can't hold another of its kind, which bounds the recursion.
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
        default: throw fields.refusal()
        }
    }
}

extension RunnerAnswer {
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
        let (kind, fields) = try CBORFields.message(bytes, of: "answer")
        switch (kind, fields.count) {
        case (1, 1): self = try .list(fields.array(0, "list").map(ManagedWorkload.init))
        case (2, 0): self = .done
        case (3, 2): self = try .refused(fields.text(0, "refusal"), fix: fields.text(1, "refusal"))
        case (4, 1): self = .order(fields[0]?.asBytes)
        case (5, 1): self = try .hosts(fields.array(0, "hosts").map(PlacedHost.init))
        case (7, 2): self = try .tell(key: fields.text(0, "key"), value: fields.bytes(1, "value"))
        case (8, 1): self = try .placed(PlacedList(fields.item(0)))
        case (9, 1): self = try .revision(fields.unsigned(0, "revision"))
        case (10, 1): self = try .outdated(fields.text(0, "key"))
        default: throw fields.refusal()
        }
    }
}

extension PlacedHost {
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
        fields[4] = .bitPattern(process)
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
            workload: fields.workload(0), source: fields.text(2, "source"), state: fields.choice(3),
            process: fields.bitPattern(4, "process"),
            duration: MonotonicTime.Duration(nanoseconds: fields.unsigned(5, "span")),
            restarts: fields.unsigned(6, "restarts"), lastEnd: fields.text(7, "last end"))
        if let parts = try? CBORFields(array: fields[8], count: 2) {
            health = try? Health(state: parts.choice(0), reason: parts.text(1))
        }
        if fields.has(10) { number = try fields.integer(10, "number", as: UInt32.self) }
        isPlaced = fields.isTrue(11)
        exitCode = fields[15]?.asUnsigned.map { Int32(clamping: $0) }
        isUnready = fields.isTrue(13)
        if fields.has(14) { scale = try fields.text(14, "scale") }
        nextRun = fields[12]?.asUnsigned.map { WallTime(milliseconds: Int64(clamping: $0)) }
    }
}
