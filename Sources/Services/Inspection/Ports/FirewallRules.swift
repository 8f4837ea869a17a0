// Decides from a firewall's rules whether a new IPv4 connection from another host is dropped. Performs no I/O.
//
// The client's address is unknown, and some kinds of condition aren't supported. A condition that can't be evaluated may be true
// or false, and a port counts as closed only if it is closed in both cases.

import Identity
import Workloads

/// The first packet of a connection from another host.
package struct InboundConnectionPacket {
    package let port: ServicePort
    /// The network interface on which the packet arrives, or nil if unknown. Never the loopback interface.
    package let device: String?

    package init(port: ServicePort, device: String?) {
        self.port = port
        self.device = device
    }

    /// Returns whether the packet's interface matches `pattern`, or nil if that is unknown.
    ///
    /// - Parameter wildcard: the trailing character that makes `pattern` match by prefix.
    func matchesDevice(by pattern: String, wildcard: Character) -> Bool? {
        guard let device else { return pattern == "lo" ? false : nil }
        return pattern.last == wildcard ? device.hasPrefix(pattern.dropLast()) : device == pattern
    }

    /// Returns true for `0.0.0.0/0`, false for loopback, multicast and broadcast networks, and otherwise nil, because the
    /// packet's addresses are unknown.
    static func matchesNetwork(_ network: String) -> Bool? {
        guard let first = UInt8(network.prefix { $0 != "." }) else { return nil }
        return network == "0.0.0.0/0" ? true : first == 127 || first >= 224 ? false : nil
    }
}

/// The rules of a firewall, with their conditions evaluated for one packet.
package struct FirewallRules {
    enum Action {
        case accept, drop, `return`
        case jump(String)
        case goTo(String)
    }

    struct Rule {
        /// Whether the rule matches the packet, or nil if that can't be determined.
        let applies: Bool?
        let action: Action
    }

    private enum Outcome { case accepted, dropped, returned }

    var chains: [String: [Rule]] = [:]
    /// The chains that every incoming packet traverses, each with whether its default policy is to drop.
    var entries: [(chain: String, dropsByDefault: Bool)] = []

    /// The maximum nesting depth of chains that is evaluated. nftables rejects deeper rule sets.
    private static let depthMaximum: Int = 16

    /// The chains that drop the packet for certain.
    package var droppingChains: [String] {
        var known: [String: Set<Outcome>] = [:]
        return entries.filter { entry in
            possibleOutcomes(of: entry.chain, depth: 0, &known).isSubset(
                of: entry.dropsByDefault ? [.dropped, .returned] : [.dropped])
        }.map(\.chain)
    }

    /// Returns whether all conditions hold, or nil if the result depends on an unknown (nil) condition.
    static func threeValuedAnd(_ conditions: [Bool?]) -> Bool? {
        conditions.contains(false) ? false : conditions.contains(nil) ? nil : true
    }

    static func threeValuedOr(_ conditions: [Bool?]) -> Bool? {
        conditions.contains(true) ? true : conditions.contains(nil) ? nil : false
    }

    private func possibleOutcomes(of chain: String, depth: Int, _ known: inout [String: Set<Outcome>]) -> Set<
        Outcome
    > {
        if let found = known[chain] { return found }
        guard let rules = chains[chain], depth <= FirewallRules.depthMaximum else {
            return [.accepted, .returned]
        }
        var found: Set<Outcome> = []
        var reachesEnd: Bool = true
        for rule in rules where reachesEnd && rule.applies != false {
            var continues: Bool = false
            switch rule.action {
            case .accept: found.insert(.accepted)
            case .drop: found.insert(.dropped)
            case .return: found.insert(.returned)
            case .goTo(let other): found.formUnion(possibleOutcomes(of: other, depth: depth + 1, &known))
            case .jump(let other):
                let inner: Set<Outcome> = possibleOutcomes(of: other, depth: depth + 1, &known)
                found.formUnion(inner.subtracting([.returned]))
                continues = inner.contains(.returned)
            }
            reachesEnd = continues || rule.applies == nil
        }
        if reachesEnd { found.insert(.returned) }
        known[chain] = found
        return found
    }
}
