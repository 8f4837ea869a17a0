// The keys of a workload's configuration that say when it is started, updated and found.

import Primitives

extension ConfigurationKey {
    static let times: [ConfigurationKey] = [
        ConfigurationKey(
            name: "schedule", form: .pairs, change: .ofKeeping, flag: nil, example: "0 3 * * mon-fri",
            explanation: """
                The times at which `mesh apply` starts the program, instead of keeping it running: minute, hour, day, month and \
                day of the week, as cron has them; `@daily` and similar; or `@every 10m`. The long form: `{at: "0 3 * * *", \
                zone: Europe/Berlin, overlap: forbid, late: 1h}`. `overlap` applies if the last run is still \
                going: `forbid` skips the new one, `allow` runs another one beside it, `replace` ends the first. Runs that were missed \
                while the host was off cause one start, unless the last is older than `late`. With `restart: \
                on-failure` it is tried again until it succeeds.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try configuration.schedule.read(text)
            },
            value: \.schedule.value, differs: { $0.schedule != $1.schedule },
            copy: { $1.schedule = $0.schedule }, extend: { $1.schedule = $0.schedule }),
        ConfigurationKey(
            name: "update", form: .pairs, change: .ofKeeping, flag: nil, example: "0 4 * * *",
            explanation: """
                The times at which the registry is asked whether its image's tag leads to a newer image, which then replaces the \
                running one as by `mesh apply`. If that fails, the former image comes back. `at`, `zone` and `late` are as \
                `schedule` has them.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try configuration.placement.update.read(text, of: "update")
            },
            value: \.placement.update.value, differs: { $0.placement.update != $1.placement.update },
            copy: { $1.placement.update = $0.placement.update },
            extend: { $1.placement.update = $0.placement.update }),
        .single(
            "ready", \.readiness, form: .health, .ofKeeping, example: "http://localhost:8080/ready",
            """
            A readiness check for `mesh apply`. Only ready instances receive new \
            connections, and existing ones stay open. The value `health` reuses that key's check; any \
            other value is a check of the same form. Without this key callers reach the program as soon as it listens.
            """,
            value: { $0?.value ?? .text("none") },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.readiness(text) }),
    ]
}
