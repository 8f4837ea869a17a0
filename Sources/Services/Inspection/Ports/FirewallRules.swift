// Decides from a firewall's rules whether a new IPv4 connection from another host is dropped. Pure.
//
// The client's address isn't known, and not every kind of condition is understood. Such a condition may go either way, and a port
// counts as closed only if it is closed both ways.

import Identity
import Workloads

/// The first packet of a connection from another host.
package struct IncomingPacket {
    package let port: ServicePort
    /// The device by which it arrives, if that is known. It is never the loopback.
    package let device: String?

    package init(port: ServicePort, device: String?) {
        self.port = port
        self.device = device
    }

    /// - Parameter wildcard: the character that ends a prefix of names.
    func arrives(by pattern: String, wildcard: Character) -> Bool? {
        guard let device else { return pattern == "lo" ? false : nil }
        return pattern.last == wildcard ? device.hasPrefix(pattern.dropLast()) : device == pattern
    }

    /// Only loopback, multicast and broadcast addresses are known not to be the packet's.
    static func hasAddress(in network: String) -> Bool? {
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
        /// Nil if the rule may or may not apply.
        let applies: Bool?
        let action: Action
    }

    private enum Outcome { case accepted, dropped, returned }

    var chains: [String: [Rule]] = [:]
    /// The chains that every incoming packet passes, and whether each drops what no rule decides.
    var entries: [(chain: String, dropsByDefault: Bool)] = []

    /// The kernel refuses rules that nest deeper.
    private static let depthMaximum: Int = 16

    /// The chains that drop the packet for certain.
    package var droppingChains: [String] {
        var known: [String: Set<Outcome>] = [:]
        return entries.filter { entry in
            outcomes(of: entry.chain, depth: 0, &known).isSubset(
                of: entry.dropsByDefault ? [.dropped, .returned] : [.dropped])
        }.map(\.chain)
    }

    /// Whether all conditions hold; nil if that depends on one that isn't known.
    static func all(_ conditions: [Bool?]) -> Bool? {
        conditions.contains(false) ? false : conditions.contains(nil) ? nil : true
    }

    static func any(_ conditions: [Bool?]) -> Bool? {
        conditions.contains(true) ? true : conditions.contains(nil) ? nil : false
    }

    private func outcomes(of chain: String, depth: Int, _ known: inout [String: Set<Outcome>]) -> Set<Outcome>
    {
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
            case .goTo(let other): found.formUnion(outcomes(of: other, depth: depth + 1, &known))
            case .jump(let other):
                let inner: Set<Outcome> = outcomes(of: other, depth: depth + 1, &known)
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
