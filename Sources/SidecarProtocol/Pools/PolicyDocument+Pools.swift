import Identity

extension PolicyDocument {
    /// The policy as it is enforced: a pattern that spells out the policy's own pool means the local workloads, as in a config. A
    /// deny rule or a lock with such a pattern would otherwise match nothing.
    var resolvingOwnPool: PolicyDocument {
        guard let own = poolName else { return self }
        func resolve(_ rules: inout [PolicyRule]) {
            for index in rules.indices where rules[index].namesPools {
                rules[index].from.patterns = rules[index].from.patterns.map { $0.resolved(inPool: own) }
                rules[index].to.patterns = rules[index].to.patterns.map { $0.resolved(inPool: own) }
            }
        }
        var result: PolicyDocument = self
        resolve(&result.rules)
        resolve(&result.requestRules)
        for index in locks.indices where locks[index].pattern.pool == own {
            result.locks[index].pattern = locks[index].pattern.resolved(inPool: own)
        }
        return result
    }
}
