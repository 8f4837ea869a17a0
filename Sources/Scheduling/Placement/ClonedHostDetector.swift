// Detects two machines that run from copies of one disk, and so claim to be the same host. The one that started later withdraws.
// Performs no I/O.
//
// Theory of operation
//
//   Each heartbeat carries a `RunnerProcessIdentity`. A runner may receive a heartbeat with its own host's name and the identity of a
//   later run. It then includes a MAC of that run's random number in its next heartbeats. Only a machine with the host's key can
//   compute the MAC, and it is valid for no other run. So another host can't make this one withdraw, although it can write any
//   heartbeat.

import Identity
import Primitives

/// Identifies one run of a host's runner, distinguishing it from all other runs with the same host name.
package struct RunnerProcessIdentity: Hashable, Sendable {
    package var number: UInt64
    /// The run's start time by the wall clock, in milliseconds.
    package var start: UInt64
    /// The time at which this machine was restored from the host's backup (see `HostRestoredFromBackupRecord`), or 0 if it wasn't restored.
    package var restoration: UInt64
    /// A MAC that proves that this runner process is alive, for a runner that started later under the same host name. Empty if no
    /// such runner was seen.
    package var code: [UInt8] = []

    package init(number: UInt64, start: UInt64, restoration: UInt64) {
        self.number = number
        self.start = start
        self.restoration = restoration
    }

    package var item: CBOR {
        .array([.unsigned(number), .unsigned(start), .unsigned(restoration), .bytes(code)])
    }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "mark of a run", atLeast: 4)
        try self.init(number: fields.unsigned(0), start: fields.unsigned(1), restoration: fields.unsigned(2))
        code = try fields.bytes(3, maximum: 32)
    }
}

package struct ClonedHostDetector: Sendable {
    /// The identity of this run, which is sent in this host's heartbeats.
    package private(set) var own: RunnerProcessIdentity
    /// Whether this machine is a clone. Set when a runner with the same host name, which started earlier, proves that it is still
    /// alive.
    package private(set) var isClone = false
    private let key: [UInt8]
    private var lastHeard: UInt64?

    /// Creates a detector for the runner process `own`. The MAC key is derived from `secret`, which only this host may know.
    package init(_ own: RunnerProcessIdentity, secret: [UInt8]) {
        self.own = own
        key = HMACSHA256.authenticationCode(of: Array("mesh/1 clone of a host".utf8), key: secret)
    }

    /// Handles a received heartbeat that carries this host's own name. `other` identifies the runner process that sent it.
    ///
    /// - Returns: whether the sender is another, newly seen runner process, which should be sent a heartbeat immediately.
    package mutating func handleHeartbeatWithOwnHostName(from other: RunnerProcessIdentity) -> Bool {
        // Ignore this runner's own heartbeats. Also ignore a runner with a different time of restoration from backup. That runner
        // isn't a clone: a restored host conflicts with its original, which `HostRestoredFromBackupRecord` settles.
        guard other.number != own.number, other.restoration == own.restoration else { return false }
        if other.code == livenessProofMAC(for: own) { isClone = true }
        if (own.start, own.number) < (other.start, other.number) { own.code = livenessProofMAC(for: other) }
        defer { lastHeard = other.number }
        return lastHeard != other.number
    }

    private func livenessProofMAC(for run: RunnerProcessIdentity) -> [UInt8] {
        HMACSHA256.authenticationCode(of: CBOR.unsigned(run.number).encoded(), key: key)
    }
}
