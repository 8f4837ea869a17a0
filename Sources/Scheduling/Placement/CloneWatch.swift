// Two machines run from copies of one disk, and so are one host. The one that started later stands down. Pure.
//
// Theory of operation
//
//   Each heartbeat carries a `RunMark`. A runner that hears its own host's name with the mark of a later run answers in its
//   next heartbeats, by a code over that run's random number. Only a machine with the host's key can make the code, and it fits
//   no other run. So another host, which may write any heartbeat, can't make this one stand down.

import Identity
import Primitives

/// Tells a runner from all others of its host.
package struct RunMark: Hashable, Sendable {
    package var number: UInt64
    /// By the wall clock, in milliseconds.
    package var start: UInt64
    /// The time of the `HostRestoration` by which the machine became its host; 0 without one.
    package var restoration: UInt64
    /// The answer to a later run; empty without one.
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

package struct CloneWatch: Sendable {
    /// For this host's heartbeats.
    package private(set) var own: RunMark
    /// Whether an earlier run of this host has proved that it still runs.
    package private(set) var isClone = false
    private let key: [UInt8]
    private var lastHeard: UInt64?

    /// - Parameter secret: known to this host alone.
    package init(_ own: RunMark, secret: [UInt8]) {
        self.own = own
        key = HMACSHA256.authenticationCode(of: Array("mesh/1 clone of a host".utf8), key: secret)
    }

    /// Takes the mark of a heartbeat with this host's name.
    ///
    /// - Returns: whether it is of a new other run, which should get a heartbeat at once.
    package mutating func hear(_ other: RunMark) -> Bool {
        // Between a restored host and its original the restoration decides.
        guard other.number != own.number, other.restoration == own.restoration else { return false }
        if other.code == code(for: own) { isClone = true }
        if (own.start, own.number) < (other.start, other.number) { own.code = code(for: other) }
        defer { lastHeard = other.number }
        return lastHeard != other.number
    }

    private func code(for run: RunMark) -> [UInt8] {
        HMACSHA256.authenticationCode(of: CBOR.unsigned(run.number).encoded(), key: key)
    }
}
