// Divides one sidecar's connection limit among its published ports.

/// A connection limit that several ports share. Half of the limit is reserved, in an equal part for each port. The other half is
/// first come, first served.
package struct PortConnectionQuota: Sendable {
    private let maximum: Int

    package init(maximum: Int) { self.maximum = maximum }

    /// Returns whether a port may accept one more client.
    ///
    /// - Parameters:
    ///   - own: the number of this port's clients.
    ///   - all: the number of clients of each open port, including this one.
    package func canAcceptClient(portClientCount own: Int, clientCountsPerPort all: [Int]) -> Bool {
        let reserve = max(1, maximum / (2 * max(1, all.count)))
        if own < reserve { return all.reduce(0, +) < maximum }
        return all.reduce(0) { $0 + max($1, reserve) } < maximum
    }
}
