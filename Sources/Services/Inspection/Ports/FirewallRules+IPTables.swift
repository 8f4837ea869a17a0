// Parses the `filter` table in the output of iptables-save, which is where ufw stores its rules.

import Identity
import Workloads

extension FirewallRules {
    package init(iptables text: String, for packet: InboundConnectionPacket) {
        let lines = text.split(separator: "\n").drop { $0 != "*filter" }.prefix { $0 != "COMMIT" }
        for line in lines {
            let words: [String] = FirewallRules.splitWords(of: line)
            guard words.count >= 2 else { continue }
            if words[0].hasPrefix(":") {
                chains[String(words[0].dropFirst())] = []
                if words[0] == ":INPUT" { entries.append(("INPUT", words[1] == "DROP")) }
            } else if words[0] == "-A", let rule = FirewallRules.parseRule(words[2...], packet) {
                chains[words[1], default: []].append(rule)
            }
        }
    }

    /// Splits a line into words. A quoted string is one word and retains its quotes, so that it is never mistaken for an option.
    private static func splitWords(of line: Substring) -> [String] {
        var words: [String] = [""]
        var (isQuoted, isEscaped): (Bool, Bool) = (false, false)
        for character in line {
            if character == " ", !isQuoted {
                words.append("")
                continue
            }
            if character == "\"", !isEscaped { isQuoted.toggle() }
            isEscaped = character == "\\" && !isEscaped
            words[words.count - 1].append(character)
        }
        return words.filter { !$0.isEmpty }
    }

    /// Parses a rule. Returns nil for a rule that only counts, logs or marks.
    private static func parseRule(_ words: ArraySlice<String>, _ packet: InboundConnectionPacket) -> Rule? {
        var rest: ArraySlice<String> = words
        var conditions: [Bool?] = []
        while var option = rest.popFirst() {
            let isNegated: Bool = option == "!"
            if isNegated { option = rest.popFirst() ?? "" }
            if option == "-j" || option == "-g" {
                let target: String = rest.first ?? ""
                return action(forTarget: target, isJump: option == "-j").map {
                    Rule(applies: threeValuedAnd(conditions), action: $0)
                }
            }
            let values: ArraySlice<String> = rest.prefix { !$0.hasPrefix("-") && $0 != "!" }
            rest.removeFirst(values.count)
            conditions.append(evaluateMatch(option, values.first ?? "", packet).map { $0 != isNegated })
        }
        return nil
    }

    private static func action(forTarget target: String, isJump returns: Bool) -> Action? {
        switch target {
        case "ACCEPT": .accept
        case "DROP", "REJECT": .drop
        case "RETURN": .return
        case "LOG", "NFLOG", "MARK", "CONNMARK", "AUDIT", "SET": nil
        default: returns ? .jump(target) : .goTo(target)
        }
    }

    private static func evaluateMatch(_ option: String, _ value: String, _ packet: InboundConnectionPacket)
        -> Bool?
    {
        let items: [Substring] = value.split(separator: ",")
        switch option {
        case "-m":
            let understood = ["tcp", "udp", "multiport", "conntrack", "state", "addrtype", "comment"]
            return understood.contains(value) ? true : nil
        case "--comment": return true
        case "-p": return value == packet.port.protocol.description
        case "-i": return packet.matchesDevice(by: value, wildcard: "+")
        case "-s", "-d": return InboundConnectionPacket.matchesNetwork(value)
        case "--state", "--ctstate":
            return items.contains("NEW") ? true : items.contains("DNAT") ? nil : false
        case "--dst-type": return items.contains("LOCAL")
        // Assume that a client's source port is never a well-known port.
        case "--sport": return UInt16(value).map { $0 < 1_024 } == true ? false : nil
        case "--dport", "--dports":
            return threeValuedOr(
                items.map { item in
                    let ends: [UInt16] = item.split(separator: ":").compactMap { UInt16($0) }
                    guard let first = ends.first, let last = ends.last else { return nil }
                    return first <= packet.port.port && packet.port.port <= last
                })
        default: return nil
        }
    }
}
