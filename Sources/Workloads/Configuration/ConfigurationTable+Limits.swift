// The configuration key for a workload's resource limits.

import Primitives

extension ConfigurationKey {
    static let limits: [ConfigurationKey] = [
        ConfigurationKey(
            name: "limits", form: .pairs, change: .atNextStart,
            flag: Flag("--limit", "WHAT=AMOUNT", "the most that it may take, such as memory=512MiB"),
            example: "memory=512MiB",
            explanation: """
                The most that the program may take, with all that it starts: `{memory: 512MiB, processors: 0.5, processes: 100}`. \
                The kernel kills a program that exceeds its memory, and `mesh ps` says so. Processor time and processes are capped. \
                `mesh check` says where limits act; elsewhere it runs without.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try ConfigurationGrammar.limit(text, into: &configuration.limits)
            },
            value: \.limits.value,
            differs: { $0.limits != $1.limits }, copy: { $1.limits = $0.limits },
            extend: { $1.limits.extend(by: $0.limits) })
    ]
}
