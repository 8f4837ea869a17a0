// Measures the traffic and memory of the nodes of a MeetingWorld.

import Glibc
import HeapUsage
import Primitives
import Simulator

/// Counts the bytes that nodes send and receive from the time of its creation.
struct TrafficMeter {
    private let begin: MonotonicTime
    private let before: [Int]

    init(_ world: inout MeetingWorld) {
        world.showLife()
        begin = world.now
        before = world.nodes.map { $0.sentBytes + $0.receivedBytes }
    }

    /// Returns each node's bytes per second.
    func rates(_ world: inout MeetingWorld) -> [Double] {
        world.showLife()
        let seconds: Double = Double((world.now - begin).milliseconds) / 1_000
        return zip(world.nodes, before).map { Double($0.sentBytes + $0.receivedBytes - $1) / seconds }
    }
}

/// Frees a node's table, and returns the size of its heap. The world can't run afterwards.
func tableKilobytes(of index: Int, in world: inout MeetingWorld) -> Double {
    fillAllocatorCache()
    let before: Int = allocatedBytes()
    world.freeTable(of: index)
    return Double(before - allocatedBytes()) / 1_000
}

private func allocatedBytes() -> Int {
    let usage = mallinfo2()
    return usage.uordblks + usage.hblkhd
}

/// Fills glibc's cache of small free blocks, because `mallinfo2` counts the blocks in that cache as allocated.
/// `Tests/Benchmarks/overlay` enlarges the cache to 1,000 blocks of each size.
private func fillAllocatorCache() {
    for size in stride(from: 24, through: 1_032, by: 16) {
        for block in (0..<1_000).map({ _ in malloc(size) }) { free(block) }
    }
}
