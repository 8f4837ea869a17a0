// The settings for the data in a workload's named volumes. Changing them restarts nothing.

import Primitives

package struct DataSettings: Hashable, Sendable {
    /// On how many hosts the data lies, the workload's own included.
    package var copies: UInt64 = 1
    /// Rises each time that the data gets another home. `mesh` sets it, never a file.
    package var epoch: UInt64 = 0
    package var backup: BackupSettings?
    /// Whether another host goes on by itself when the home is lost.
    package var takesOver = false
    /// From the first order with `takesOver` on. `mesh` sets it, never a file.
    package var leaseOrigin: LeaseOrigin?

    /// Nil where the service runs without a lease.
    package var lease: LeaseOrigin? { takesOver ? leaseOrigin : nil }

    package init() {}

    package static func copies(_ text: String) throws(ConfigurationError) -> UInt64 {
        guard let number = UInt64(text), (1...Limits.volumeCopiesMaximum).contains(number) else {
            throw ConfigurationError(
                "copies \"\(text)\" isn't a number from 1 to \(Limits.volumeCopiesMaximum)",
                fix: "write 2 for one copy on another host")
        }
        return number
    }

    var item: CBOR {
        let takeover: [CBOR] =
            takesOver || leaseOrigin != nil ? [.bool(takesOver), leaseOrigin?.item ?? .null] : []
        return .array([.unsigned(copies), .unsigned(epoch), backup?.item ?? .null] + takeover)
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "copies")
        copies = try fields.unsigned(0, in: 1...UInt64.max)
        epoch = try fields.unsigned(1)
        backup = fields[2].flatMap(BackupSettings.init)
        guard let origin = fields[4] else { return }
        takesOver = fields.isTrue(3)
        leaseOrigin = try? LeaseOrigin(origin)
    }
}

/// Tells a lease from those of earlier workloads of the same name.
package struct LeaseOrigin: Hashable, Sendable {
    /// The home at that time, which is the first voter.
    package let host: String
    /// In milliseconds since 1970.
    package let time: UInt64

    package init(host: String, time: UInt64) {
        self.host = host
        self.time = time
    }

    package var item: CBOR { .array([.text(host), .unsigned(time)]) }

    package init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "lease")
        try self.init(host: fields.text(0), time: fields.unsigned(1))
    }
}

extension Limits {
    package static let volumeCopiesMaximum: UInt64 = 5
}
