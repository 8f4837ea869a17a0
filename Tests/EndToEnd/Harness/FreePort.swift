import Synchronization

/// Ports of the host that are unused, and that no other test gets.
enum FreePort {
    /// Below the ports that the kernel hands out, which any sidecar or client could take before the test binds its own.
    private static let range = 20_000..<32_000
    private static let counter = Atomic<Int>(Int.random(in: 0..<range.count))

    static func next() throws -> UInt16 {
        for _ in range {
            let port = UInt16(range.lowerBound + counter.add(1, ordering: .relaxed).newValue % range.count)
            if isFree(port) { return port }
        }
        throw HarnessError("no port in \(range) is free")
    }

    /// Reads the kernel's tables. A socket that tried the port could live on in a child that another thread is starting.
    private static func isFree(_ port: UInt16) -> Bool {
        let suffix = ":\(String(port, radix: 16, uppercase: true)) "
        return !["tcp", "tcp6", "udp", "udp6"].contains { ProcessFile.read("/proc/net/\($0)").holds(suffix) }
    }
}
