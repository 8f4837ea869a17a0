// The settings of a workload that runs to an end. They are no part of its version, and earlier releases ignore them.

import Identity
import Primitives

package struct JobSettings: Hashable, Sendable {
    /// Whether its file says that it ends. A compose service without `restart` may as well be a server.
    package var isDeclared = false
    /// How often it is started again after a failure; nil for no limit.
    package var retries: UInt32?
    /// The time for all tries of one run together.
    package var deadline: MonotonicTime.Duration?
    /// The time for each try.
    package var tryDeadline: MonotonicTime.Duration?

    package init() {}

    package var hasLimits: Bool { retries != nil || deadline != nil || tryDeadline != nil }

    var item: CBOR {
        let numbers: [UInt64?] = [
            retries.map(UInt64.init), deadline?.milliseconds, tryDeadline?.milliseconds,
        ]
        return .array([.bool(isDeclared)] + numbers.map { $0.map(CBOR.unsigned) ?? .null })
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "job", atLeast: 4)
        isDeclared = try fields.bool(0)
        retries = fields[1]?.asUnsigned.map(UInt32.init(clamping:))
        deadline = fields[2]?.asUnsigned.map { .milliseconds(min($0, Limits.jobSecondsMaximum * 1_000)) }
        tryDeadline = fields[3]?.asUnsigned.map { .milliseconds(min($0, Limits.jobSecondsMaximum * 1_000)) }
    }
}

extension WorkloadSpec {
    /// Names one run of a job in a domain: changes that need no start keep it. All runs by a schedule have the same.
    ///
    /// - Returns: nil where the domain remembers no run: of a server, and of a workload on each host.
    package func runID(turn: UInt64) -> UInt64? {
        guard !isOutline, placement.count != .eachHost, !IdentityPattern.meshOwn.matches(workload) else {
            return nil
        }
        if schedule.isSet { return 1 }
        guard restart != .always, job.isDeclared || published.isEmpty && typed?.isServer(placement) == false
        else { return nil }
        return CBOR.array([.unsigned(launchVersion), .bytes(saltLine), .unsigned(turn)]).shortHash
    }

    /// Whether a run that has begun is never begun again, even if its end is unknown.
    package var runsAtMostOnce: Bool { job.isDeclared && restart == .never && !schedule.isSet }
}

extension WorkloadConfiguration {
    /// Whether the config shows that its program waits for callers.
    package func isServer(_ placement: PlacementSettings) -> Bool {
        health != nil || readiness != nil || !publish.isEmpty || !placement.sites.isEmpty
    }
}

extension Limits {
    /// A longer deadline is taken for this one.
    package static let jobSecondsMaximum: UInt64 = 10 * 366 * 86_400
}
