// Parses the output of `nft --json list ruleset`, which is where firewalld stores its rules. Chains are named `FAMILY TABLE CHAIN`.

import HostSupport
import Identity
import Workloads

extension FirewallRules {
    package init(nftables ruleset: JSON, for packet: InboundConnectionPacket) {
        var reader = NFTablesReader(packet: packet)
        let objects: [JSON] = ruleset["nftables"].list
        for set in objects.map({ $0["set"] }) where set != .null {
            reader.sets[NFTablesReader.tablePrefix(of: set) + "@" + (set["name"].text ?? "")] =
                set["elem"].list
        }
        for chain in objects.map({ $0["chain"] }) where ["ip", "inet"].contains(chain["family"].text) {
            let name: String = NFTablesReader.tablePrefix(of: chain) + (chain["name"].text ?? "")
            chains[name] = []
            if chain["hook"].text == "input" { entries.append((name, chain["policy"].text == "drop")) }
        }
        for rule in objects.map({ $0["rule"] }) where rule != .null {
            let table: String = NFTablesReader.tablePrefix(of: rule)
            chains[table + (rule["chain"].text ?? "")]? += reader.convertStatements(
                rule["expr"].list, in: table)
        }
    }
}

private struct NFTablesReader {
    let packet: InboundConnectionPacket
    var sets: [String: [JSON]] = [:]

    static func tablePrefix(of object: JSON) -> String {
        "\(object["family"].text ?? "") \(object["table"].text ?? "") "
    }

    /// Converts the statements of one nftables rule. A verdict map becomes one rule for each of its elements.
    func convertStatements(_ statements: [JSON], in table: String) -> [FirewallRules.Rule] {
        var conditions: [Bool?] = []
        for statement in statements {
            guard case .object(let members) = statement, let member = members.first else { continue }
            let value: JSON = member.value
            switch member.key {
            case "counter", "log", "mangle", "set": continue
            case "limit", "quota", "meter", "ct count": conditions.append(nil)
            case "match":
                let operation: String = value["op"].text ?? ""
                let isEqual: Bool? = evaluateMatch(value["left"], value["right"], in: table)
                conditions.append(
                    ["==", "in"].contains(operation) ? isEqual : operation == "!=" ? isEqual.map(!) : nil)
                conditions.append(packetHasProtocolHeader(for: value["left"]))
            case "vmap" where !value["data"]["set"].list.isEmpty:
                return value["data"]["set"].list.map { element in
                    let pair: [JSON] = element.list + [.null, .null]
                    let own: [Bool?] = [
                        packetHasProtocolHeader(for: value["key"]),
                        evaluateMatch(value["key"], pair[0], in: table),
                    ]
                    return makeRule(pair[1], conditions + own, in: table)
                }
            default: return [makeRule(statement, conditions, in: table)]
            }
        }
        return []
    }

    private func makeRule(_ verdict: JSON, _ conditions: [Bool?], in table: String) -> FirewallRules.Rule {
        var (applies, action): (Bool?, FirewallRules.Action) = (
            FirewallRules.threeValuedAnd(conditions), .accept
        )
        let member: JSON.Member? = if case .object(let members) = verdict { members.first } else { nil }
        let target: String = table + (member?.value["target"].text ?? "")
        switch member?.key {
        case "accept": break
        case "drop", "reject": action = .drop
        case "return": action = .return
        case "jump": action = .jump(target)
        case "goto": action = .goTo(target)
        // A statement that isn't understood may accept the packet.
        default: applies = FirewallRules.threeValuedAnd([applies, nil])
        }
        return FirewallRules.Rule(applies: applies, action: action)
    }

    /// Returns whether the packet has the header that `field` belongs to. nftables matches a comparison, even a negated one, only
    /// against packets that have the header.
    private func packetHasProtocolHeader(for field: JSON) -> Bool {
        guard let header = field["payload"]["protocol"].text else { return true }
        return ["ip", "th", "ether", packet.port.protocol.description].contains(header)
    }

    private func evaluateMatch(_ field: JSON, _ value: JSON, in table: String) -> Bool? {
        if let name = value.text, name.hasPrefix("@") {
            return sets[table + name].flatMap { evaluateMatch(field, .list($0), in: table) }
        }
        if case .list(let items) = value {
            return FirewallRules.threeValuedOr(items.map { evaluateMatch(field, $0, in: table) })
        }
        for inner in [value["set"], value["elem"]["val"]] where inner != .null {
            return evaluateMatch(field, inner, in: table)
        }
        if case .list(let fields) = field["concat"] {
            return FirewallRules.threeValuedAnd(
                zip(fields, value["concat"].list).map { evaluateMatch($0, $1, in: table) })
        }
        let name: String? =
            field["payload"]["field"].text ?? field["meta"]["key"].text ?? field["ct"]["key"].text
        switch name {
        case "dport":
            let ends: [Int] = (value["range"].list + [value]).compactMap(\.integer)
            guard let first = ends.first, let last = ends.last else { return nil }
            return first <= packet.port.port && packet.port.port <= last
        case "protocol" where field["payload"] != .null, "l4proto":
            return value.text.map { $0 == packet.port.protocol.description }
        case "nfproto": return value.text.map { $0 == "ipv4" }
        case "state": return value.text.map { $0 == "new" }
        // The DNAT status never matches, because mesh doesn't translate the addresses of published ports.
        case "status": return value.text == "dnat" ? false : nil
        case "iif", "iifname": return value.text.flatMap { packet.matchesDevice(by: $0, wildcard: "*") }
        case "saddr", "daddr":
            return (value.text ?? value["prefix"]["addr"].text).flatMap(
                InboundConnectionPacket.matchesNetwork)
        case "sport": return value.integer.map { $0 < 1_024 } == true ? false : nil
        default: return nil
        }
    }
}
