// What becomes of the data in a workload's named volumes. A change of it restarts nothing.

import Primitives

package struct DataSettings: Hashable, Sendable {
    /// On how many hosts the data lies, the workload's own included.
    package var copies: UInt64 = 1
    /// Rises each time that the data gets another home. `mesh` sets it, never a file.
    package var epoch: UInt64 = 0
    package var backup: BackupSettings?

    package init() {}

    package static func copies(_ text: String) throws(ConfigurationError) -> UInt64 {
        guard let number = UInt64(text), (1...Limits.volumeCopiesMaximum).contains(number) else {
            throw ConfigurationError(
                "copies \"\(text)\" isn't a number from 1 to \(Limits.volumeCopiesMaximum)",
                fix: "write 2 for one copy on another host")
        }
        return number
    }

    var item: CBOR { .array([.unsigned(copies), .unsigned(epoch), backup?.item ?? .null]) }

    init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count >= 2, case .unsigned(let copies) = parts[0],
            case .unsigned(let epoch) = parts[1], copies > 0
        else { throw .unexpected(field: "copies") }
        (self.copies, self.epoch) = (copies, epoch)
        if parts.count > 2 { backup = BackupSettings(parts[2]) }
    }
}

extension Limits {
    package static let volumeCopiesMaximum: UInt64 = 5
}
