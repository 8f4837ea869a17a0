// How the connections of one sidecar are shared among its published ports.

/// Half of all connections is reserved for the ports in equal parts, and the other half goes to the first that asks.
package struct PortShares: Sendable {
    private let maximum: Int

    package init(maximum: Int) { self.maximum = maximum }

    /// Whether a port may take one more client.
    ///
    /// - Parameters:
    ///   - own: the clients of this port.
    ///   - all: the clients of each open port, this one included.
    package func hasRoom(own: Int, all: [Int]) -> Bool {
        let reserve = max(1, maximum / (2 * max(1, all.count)))
        if own < reserve { return all.reduce(0, +) < maximum }
        return all.reduce(0) { $0 + max($1, reserve) } < maximum
    }
}
