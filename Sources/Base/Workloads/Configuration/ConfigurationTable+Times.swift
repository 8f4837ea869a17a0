// The configuration keys for a workload's run schedule, image update schedule and readiness check.

import Primitives

extension ConfigurationKey {
    static let times: [ConfigurationKey] = [
        ConfigurationKey(
            name: "schedule", form: .pairs, change: .ofKeeping, flag: nil, example: "0 3 * * mon-fri",
            explanation: """
                Runs the program on a schedule under `mesh apply`, instead of continuously: a cron \
                expression (minute, hour, day, month, day of the week), `@daily` and similar, or \
                `@every 10m`. The long form: \
                `{at: "0 3 * * *", zone: Europe/Berlin, overlap: forbid, late: 1h}`. `overlap` applies if \
                the previous run is still active: `forbid` skips the new run, `allow` runs both, and \
                `replace` stops the previous run. Runs missed while the host was down cause one start, \
                unless the last is older than `late`. With `restart: on-failure`, a run is retried until it \
                succeeds.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try configuration.schedule.parseSetting(text)
            },
            value: \.schedule.value, differs: { $0.schedule != $1.schedule },
            copy: { $1.schedule = $0.schedule }, extend: { $1.schedule = $0.schedule }),
        ConfigurationKey(
            name: "update", form: .pairs, change: .ofKeeping, flag: nil, example: "0 4 * * *",
            explanation: """
                When to check the registry for a newer image with the same tag. A newer image is deployed as \
                with `mesh apply`, and rolled back if that fails. `at`, `zone` and `late` work as in \
                `schedule`.
                """,
            read: { (text, _, configuration) throws(ConfigurationError) in
                try configuration.placement.update.parseSetting(text, forKey: "update")
            },
            value: \.placement.update.value, differs: { $0.placement.update != $1.placement.update },
            copy: { $1.placement.update = $0.placement.update },
            extend: { $1.placement.update = $0.placement.update }),
        .singleValueKey(
            "ready", \.readiness, form: .health, .ofKeeping, example: "http://localhost:8080/ready",
            """
            A readiness check for `mesh apply`. Only ready instances receive new \
            connections, and existing ones stay open. The value `health` reuses that key's check; any \
            other value is a check of the same form. Without this key callers reach the program as soon as it listens.
            """,
            value: { $0?.value ?? .text("none") },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.parseReadiness(text) }),
    ]
}
