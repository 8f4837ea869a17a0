// The keys of a workload's configuration that say when it is started, updated and found.

import Primitives

extension ConfigurationKey {
    static let times: [ConfigurationKey] = [
        ConfigurationKey(
            name: "schedule", form: .pairs, change: .ofKeeping, flag: nil, example: "0 3 * * mon-fri",
            explanation: """
                The times at which `mesh apply` has it started, in place of keeping it running: minute, hour, day, month and \
                day of the week, as cron has them; `@daily` and its like; or `@every 10m`. With more to say: `{at: "0 3 * * *", \
                zone: Europe/Berlin, overlap: forbid, late: 1h}`. `overlap` is for a time that comes while it still runs: \
                `forbid` leaves it out, `allow` runs another one beside it, `replace` ends the first. Times that passed while the \
                host was off are made up for by one start, unless the last is longer ago than `late`. With `restart: \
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
                try configuration.place.update.read(text, of: "update")
            },
            value: \.place.update.value, differs: { $0.place.update != $1.place.update },
            copy: { $1.place.update = $0.place.update }, extend: { $1.place.update = $0.place.update }),
        .single(
            "ready", \.readiness, form: .health, .ofKeeping, example: "http://localhost:8080/ready",
            """
            How `mesh apply` finds out whether callers are to find the program: before, and while it isn't so, its name leads to \
            its other instances, or nowhere, and what is connected stays. `health` is for as long as `health` says so; else it \
            is a check as that key has it. Without this key callers reach the program as soon as it listens.
            """,
            value: { $0?.value ?? .text("none") },
            read: { (text, _) throws(ConfigurationError) in try ConfigurationGrammar.readiness(text) }),
    ]
}
