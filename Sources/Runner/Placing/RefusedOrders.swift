// Orders can reach a host before the trust bundle that has their manager's root. The store tells each order once, so those
// that were refused are kept, and judged again when the bundle is another.

import Placement
import Primitives
import SidecarProtocol

struct RefusedOrders {
    fileprivate var orders: [String: [UInt8]] = [:]
    /// The number of the bundle that has refused all of them; nil where that isn't known.
    fileprivate var sequence: UInt64?
    fileprivate var looksAt = MonotonicTime(nanoseconds: 0)

    /// Any host can write into the store.
    private static let bytesMaximum = 16 << 20

    mutating func keep(_ bytes: [UInt8], under key: String) {
        guard orders.values.reduce(bytes.count, { $0 + $1.count }) <= RefusedOrders.bytesMaximum,
            PlacementOrder.certificate(of: bytes) != nil
        else { return }
        (orders[key], sequence) = (bytes, nil)
    }

    mutating func forget(_ key: String) { orders[key] = nil }
}

extension Placing {
    func hearRefusedOrders(at now: MonotonicTime) {
        guard !refused.orders.isEmpty, refused.looksAt <= now else { return }
        refused.looksAt = now + Limits.heartbeatSpan
        guard let sequence = try? bundle().sequence, sequence != refused.sequence else { return }
        refused.sequence = sequence
        for (key, bytes) in refused.orders where (try? hear(order: bytes, under: key, at: now)) != nil {
            refused.forget(key)
        }
    }
}
