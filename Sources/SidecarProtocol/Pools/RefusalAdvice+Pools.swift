// Advice for a refused call between two pools. Names are always written in full, so that no advice leads to a local namesake.

import Identity
import Primitives

extension RefusalAdvice {
    // These rule names are part of the record format.
    package static let poolNotLinked: String = "the pool isn't linked"
    package static let poolEndedLink: String = "the other pool has ended the link"
    package static let poolNotTrusted: String = "the pool's revocations aren't known"
    package static let poolNotReached: String = "no host of the pool is reached"
    package static let guestCallsPool: String = "a guest can't call other pools"
    /// The start of the name of a rule in another pool's policy, as in `pool eu policy 7 locks[0] shop/web`.
    static let poolPrefix: String = "pool "

    static func adviceBetweenPools(_ refusal: RefusedAttempt, from caller: PeerName, to callee: PeerName)
        -> String?
    {
        guard let pool = callee.pool ?? caller.pool else { return nil }
        let rule = String(refusal.rule.dropFirst(refusal.rule.hasPrefix("callee: ") ? "callee: ".count : 0))
        // The other pool knows a local caller by this pool's name.
        let accepted: String =
            caller.isForeign ? "\(caller)" : "\(refusal.ownPool?.description ?? "POOL")/\(caller)"
        let target: String = callee.isForeign ? "\(callee.nameInPool) in the pool \(pool)" : "\(callee)"
        switch rule {
        case "no rule in calls":
            let entry: String = "\(callee)" + (refusal.port == 0 ? "" : ":\(refusal.port)")
            return "add --call \(entry), or calls: [\(entry)] to its file"
        case "no rule in accepts": return "add \(accepted) to the accepts of \(target)"
        case "not in serves", notServed: return "add port \(refusal.port) to the serves of \(target)"
        case down: return "see the output of \(target): nothing listens there"
        case notRunning:
            return
                "start \(target), or add \(accepted) to its accepts, without which other pools can't find it"
        // A callee can't verify a pool that its config doesn't name, and so refuses the handshake without a reason.
        case notReached:
            return
                "check that the accepts of \(target) name \(accepted); otherwise see mesh ping \(callee) and mesh check"
        case poolNotLinked, poolEndedLink:
            return "link the pools with mesh pool invite and mesh pool link; see mesh pool list"
        case poolNotTrusted, poolNotReached: return "see mesh check for the state of the link to \(pool)"
        case guestCallsPool: return "run the caller on a host"
        case _ where rule.hasPrefix(poolPrefix):
            let deciding: PoolName? = PoolName(
                parsing: String(rule.dropFirst(poolPrefix.count).prefix { $0 != " " }))
            return deciding.map { "see mesh policy show in the pool \($0)" }
        default: return adviceForPolicyDenial(byRule: rule, from: caller, to: callee, port: refusal.port)
        }
    }
}

extension PortAccessDecisions {
    /// Marks the policy rules in a foreign callee's verdicts as those of its pool. Advice would otherwise point at the local policy.
    package func attributingPolicyRules(to pool: PoolName) -> PortAccessDecisions {
        var result: PortAccessDecisions = self
        // The peer chooses the text, and advice skips leading spaces and "callee: ". So the word counts wherever it is.
        for (index, port) in ports.enumerated()
        where port.verdict == .deny && port.rule.utf8.includes("policy".utf8)
            && !port.rule.hasPrefix(RefusalAdvice.poolPrefix)
        {
            result.ports[index].rule = "\(RefusalAdvice.poolPrefix)\(pool) \(port.rule)"
        }
        return result
    }
}
