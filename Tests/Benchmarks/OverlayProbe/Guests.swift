// The memory and traffic of the nodes in a domain with many guests, on virtual time.

import Identity
import Primitives
import Simulator

/// Every ten guests are the instances of one service, and call the next service.
func measureGuests(_ count: Int, hosts: Int) throws {
    var world = MeetingWorld(hosts: hosts, seed: 1)
    world.run(for: .seconds(30))
    let alone = traffic(of: &world)
    let services = try (0..<count / 10).map { try WorkloadName(namespace: "shop", name: "s\($0)") }
    for number in 0..<count {
        let guest = world.addGuest()
        world.run(services[number % services.count], on: guest)
        world.subscribe(guest, to: services[(number + 1) % services.count])
        world.run(for: .milliseconds(50))
    }
    world.run(for: .seconds(60))
    let rates = traffic(of: &world)
    let added = zip(rates, alone).map { ($0 - $1) / Double(count) }
    print(
        "simulated: \(hosts) hosts, \(count) guests; listed \(world.guestNames(at: 0).count); wrong views \(world.misbeliefs.count)"
    )
    print("guests of a host: \(OverlaySpread(world.nodes[..<hosts].map { Double($0.guestLinks.count) }))")
    print(
        "sent and received by a host, B/s: \(OverlaySpread(Array(rates[..<hosts]))); for each guest: \(OverlaySpread(added))"
    )
    print("sent and received by a guest, B/s: \(OverlaySpread(Array(rates[hosts...])))")
    let kilobytes = (0..<hosts + min(count, 100)).map { tableKilobytes(of: $0, in: &world) }
    print(
        "heap of a host's table, kB: \(OverlaySpread(Array(kilobytes[..<hosts]))); of a guest's: \(OverlaySpread(Array(kilobytes[hosts...])))"
    )
}

/// Each node's bytes per second during one round of renewals.
private func traffic(of world: inout MeetingWorld) -> [Double] {
    let meter = TrafficMeter(&world)
    world.run(for: Limits.announcementRenewal)
    return meter.rates(&world)
}
