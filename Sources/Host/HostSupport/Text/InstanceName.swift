import Identity
import Workloads

/// A name as `mesh ps` prints it: `shop/web` for a workload and its first instance, `shop/web.2` for the second.
package struct InstanceName {
    /// The workload's name, without the instance number.
    package let workload: String
    /// The zero-based instance number; nil if the name has none.
    package let number: UInt32?

    package init(_ text: String) {
        guard let dot = text.lastIndex(of: "."), dot > text.startIndex,
            case let digits = text[text.index(after: dot)...], let count = UInt32(digits), count > 0,
            digits == "\(count)"
        else {
            workload = text
            number = nil
            return
        }
        workload = String(text[..<dot])
        number = count - 1
    }
}

extension WorkloadName {
    /// Parses a name as an operator types it: NAME, in the namespace `default`, or NAMESPACE/NAME. An instance number is ignored.
    package init(argument text: String) throws(CommandError) {
        let parts = InstanceName(text).workload.split(separator: "/", omittingEmptySubsequences: false).map {
            MeshDNSNames.replacingUnderscores(String($0))
        }
        guard parts.count <= 2,
            let name = try? WorkloadName(
                namespace: parts.count == 2 ? parts[0] : "default", name: parts[parts.count - 1])
        else {
            throw CommandError(
                "\"\(text)\" is not a valid workload name", fix: "use NAME or NAMESPACE/NAME", exitCode: 64)
        }
        self = name
    }
}
