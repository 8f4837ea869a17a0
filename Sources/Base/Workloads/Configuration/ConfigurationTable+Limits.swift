// The configuration key for a workload's resource limits.

import Primitives

extension ConfigurationKey {
    static let limits: [ConfigurationKey] = [
        ConfigurationKey(
            name: "limits", form: .pairs, change: .atNextStart,
            flag: CommandLineFlag("--limit", "WHAT=AMOUNT", "a resource limit, such as memory=512MiB"),
            example: "memory=512MiB",
            explanation: """
                Resource limits for the program and its child processes: \
                `{memory: 512MiB, processors: 0.5, processes: 100}`. The kernel kills a program that exceeds \
                its memory limit, and `mesh ps` reports it. CPU time and processes are capped. `mesh check` \
                shows whether a host can enforce limits; if not, the program runs without them.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try ConfigurationGrammar.parseResourceLimit(text, into: &configuration.limits)
            },
            value: \.limits.value,
            differs: { $0.limits != $1.limits }, copy: { $1.limits = $0.limits },
            extend: { $1.limits.overrideWithLimitsSet(in: $0.limits) })
    ]
}
