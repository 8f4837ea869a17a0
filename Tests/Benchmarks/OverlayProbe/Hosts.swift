// The traffic between idle hosts of one domain: whole nodes on virtual time, not their updates alone.

import Primitives
import Simulator

/// Prints what each host sends in so many seconds, once all have met.
func measureHosts(_ count: Int, seconds: UInt64) {
    var world = MeetingWorld(hosts: count, seed: 1)
    // As the placement's on each host, which all the others listen to.
    world.run(for: .seconds(5))
    world.runEverywhere("hosts")
    world.run(for: .seconds(30))
    world.showLife()
    let before = world.nodes.map(\.sentBytes)
    let sorts = world.nodes.map(\.sent)
    world.run(for: .seconds(seconds))
    world.showLife()
    let rates = zip(world.nodes, before).map { Double($0.sentBytes - $1) / Double(seconds) }
    let links = OverlaySpread(world.nodes.map { Double($0.linkCount) })
    print(
        "simulated, \(count) hosts, idle for \(seconds) s: sent by a host, B/s: \(OverlaySpread(rates)); links: \(links)"
    )
    var messages: [String: Int] = [:]
    for (node, old) in zip(world.nodes, sorts) {
        for (sort, number) in node.sent { messages[sort, default: 0] += number - (old[sort] ?? 0) }
    }
    for (sort, number) in messages.sorted(by: { $0.key < $1.key }) where number > 0 {
        print("    \(sort): \(number * 60 / Int(seconds) / count) a minute and host")
    }
}
