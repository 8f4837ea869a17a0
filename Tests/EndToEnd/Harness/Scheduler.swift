// Decides which tests run now. Swift Testing starts all of them at once, and each waits here before it makes its hosts.

import Foundation

/// A suite's demand on the machine. Tests get their turns in this order, so that the short ones fill the end of a run.
enum Demand: Comparable {
    /// Keeps a processor busy. Such tests run beside their own kind only, since others' leases and timers would run out.
    case busy
    /// Loses hosts or moves data, and so waits for leases and timers.
    case long
    /// Has images, or several hosts with much to do.
    case medium
    case short
}

/// A weighted semaphore's state. No request overtakes one that stands before it, so a large one can't starve.
struct TurnQueue {
    struct Request: Equatable {
        /// Counts the requests as they arrive.
        let number: Int
        let demand: Demand
        let hosts: Int

        /// Most hosts of a test are idle at any moment.
        var slots: Int { (hosts + TurnQueue.hostsPerSlot - 1) / TurnQueue.hostsPerSlot }
    }

    static let hostsPerSlot = 5

    let slots: Int
    private var waiting: [Request] = []
    private var running: [Request] = []

    init(slots: Int) { self.slots = slots }

    mutating func add(_ request: Request) {
        let index = waiting.firstIndex { (request.demand, -request.hosts) < ($0.demand, -$0.hosts) }
        waiting.insert(request, at: index ?? waiting.count)
    }

    mutating func finish(_ number: Int) { running.removeAll { $0.number == number } }

    /// The numbers of the requests that begin now.
    mutating func admit() -> [Int] {
        var admitted: [Int] = []
        while let next = waiting.first, hasRoom(for: next) {
            running.append(waiting.removeFirst())
            admitted.append(next.number)
        }
        return admitted
    }

    private func hasRoom(for request: Request) -> Bool {
        guard let other = running.first else { return true }
        // Medium and short tests wait for more of their time, so more of them are needed to keep the processors busy.
        let limit: Int = (running + [request]).allSatisfy { $0.demand >= .medium } ? slots + slots / 3 : slots
        return (other.demand == .busy) == (request.demand == .busy)
            && running.map(\.slots).reduce(request.slots, +) <= limit
    }
}

actor Scheduler {
    static let shared = Scheduler()

    private var queue = TurnQueue(
        slots: ProcessInfo.processInfo.environment["MESH_TEST_SLOTS"].flatMap { Int($0) }
            ?? min(8, 2 * ProcessInfo.processInfo.activeProcessorCount + 2))
    private var continuations: [Int: CheckedContinuation<Int, Never>] = [:]
    private var arrivals = 0
    private var isOpen = false

    /// Waits for a turn, and returns the number for `leave`.
    func enter(_ demand: Demand, hosts: Int) async -> Int {
        arrivals += 1
        if arrivals == 1 { Task { await open() } }
        return await withCheckedContinuation { continuation in
            continuations[arrivals] = continuation
            queue.add(TurnQueue.Request(number: arrivals, demand: demand, hosts: hosts))
            admit()
        }
    }

    func leave(_ number: Int) {
        queue.finish(number)
        admit()
    }

    /// Lets the tests gather, or chance would choose the first ones.
    private func open() async {
        var seen = 0
        while seen < arrivals {
            seen = arrivals
            try? await Task.sleep(for: .milliseconds(200))
        }
        isOpen = true
        admit()
    }

    private func admit() {
        guard isOpen else { return }
        for number in queue.admit() { continuations.removeValue(forKey: number)?.resume(returning: number) }
    }
}
