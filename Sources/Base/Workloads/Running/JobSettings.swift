// The settings of a job (a workload that runs to completion). They aren't part of the workload's version, and earlier releases
// ignore them.

import Identity
import Primitives

package struct JobSettings: Hashable, Sendable {
    /// Whether the workload's file shows that it is a job, for example because another service waits for its completion. A
    /// compose service without `restart` could be either a job or a server.
    package var isDeclared = false
    /// The maximum number of restarts after failures; nil for no limit.
    package var retries: UInt32?
    /// The time limit for all attempts of one run together.
    package var deadline: MonotonicTime.Duration?
    /// The time limit for each attempt.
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
    /// Returns the ID that identifies one run of a job across the domain's hosts. A change to the job that needs no restart
    /// doesn't change the ID. All runs of a scheduled job have the same ID.
    ///
    /// - Returns: nil if the hosts don't track the workload's runs, for example for a server or a workload that runs on each host.
    package func jobRunID(forTurn turn: UInt64) -> UInt64? {
        guard !isOutline, placement.count != .eachHost, !IdentityPattern.meshOwn.matches(workload) else {
            return nil
        }
        if schedule.isSet { return 1 }
        guard restart != .always,
            job.isDeclared
                || published.isEmpty
                    && decodedConfiguration?.hasHealthChecksPortsOrSites(placement: placement) == false
        else { return nil }
        return CBOR.array([.unsigned(launchVersion), .bytes(saltLine), .unsigned(turn)]).shortHash
    }

    /// Whether the workload is a job that should start at most once. If the domain's hosts track the job's runs (see `jobRunID`),
    /// the job isn't started again even if its outcome is unknown.
    package var runsAtMostOnce: Bool { job.isDeclared && restart == .never && !schedule.isSet }
}

extension WorkloadConfiguration {
    /// Returns whether the workload has a health or readiness check, published ports or sites, which suggest that its program is
    /// a server.
    package func hasHealthChecksPortsOrSites(placement: PlacementSettings) -> Bool {
        health != nil || readiness != nil || !publish.isEmpty || !placement.sites.isEmpty
    }
}

extension Limits {
    /// The maximum deadline of a job, in seconds. Longer deadlines are clamped to it.
    package static let jobSecondsMaximum: UInt64 = 10 * 366 * 86_400
}
