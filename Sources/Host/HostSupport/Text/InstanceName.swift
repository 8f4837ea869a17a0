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
        if let error = PeerName(poolArgument: text)?.otherPoolError { throw error }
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

extension PeerName {
    /// Parses a name that spells out its pool: `hq/billing/api` or `api.billing.hq.pool.mesh`. Returns nil for all other text.
    package init?(poolArgument text: String) {
        guard let name = try? ConfigurationGrammar.parsePeerName(text, namespace: "default"), name.isForeign
        else { return nil }
        self = name
    }

    /// The error of a command that can't reach into this name's pool. Nil for a local name.
    package var otherPoolError: CommandError? {
        pool.map {
            CommandError(
                "\(self) is in the pool \($0), and this command applies only to the workloads of its own pool",
                fix: "run the command for \(nameInPool) in that pool, with mesh --pool \($0)", exitCode: 64)
        }
    }

    /// Returns the name without its namespace if the name is local and in `namespace`. Another pool's name is never shortened.
    package func text(relativeTo namespace: String) -> String {
        local?.namespace == namespace ? nameInPool.name : description
    }
}
