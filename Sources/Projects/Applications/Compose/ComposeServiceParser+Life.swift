// Reads a service's lifecycle, health check, instance count, placement and process limits.

import Identity
import Primitives
import Workloads

extension ComposeServiceParser {
    // MARK: Start dependencies

    mutating func addDependency(_ workload: WorkloadName, _ condition: StartDependency.Condition) {
        guard !configuration.needs.contains(where: { $0.workload == workload }) else { return }
        configuration.needs.append(StartDependency(workload: workload, condition: condition))
    }

    mutating func readDependsOn(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for entry in try value.keyValueEntries(separators: "") {
            let isRequired = try entry.value["required"]?.requireBoolean("required") ?? true
            guard let workload = names.workloads[entry.key] else {
                if !isRequired { continue }
                if PeerName(written: entry.key)?.isForeign == true {
                    throw entry.value.errorAtLocation(
                        "\(entry.key) is in another pool, and a service can't wait for another pool",
                        fix: "remove it, and list it with its port in calls, so that connections wait for it")
                }
                let isThere = project.root["services"]?[entry.key] != nil
                throw entry.value.errorAtLocation(
                    isThere
                        ? "\(entry.key) is skipped, because its profiles aren't enabled"
                        : "there is no service \(entry.key)",
                    fix: isThere
                        ? "enable a profile with --profile, or set required: false"
                        : "use a service from this file")
            }
            // Ignore a dependency on a service that is scaled to zero instances.
            if project.hasZeroReplicas(entry.key) { continue }
            let condition = try entry.value["condition"]?.requireString("condition") ?? "service_started"
            let need = try entry.value.withSourceLocation { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseStartDependency(
                    "\(workload.name):\(condition)", namespace: workload.namespace)
            }
            configuration.needs.removeAll { $0.workload == workload }
            self.addDependency(workload, need.condition)
        }
    }

    // MARK: Health

    mutating func readHealthCheck(_ value: ComposeValue) throws(FileLineDiagnostic) {
        if try value["disable"]?.requireBoolean("disable") == true {
            workload.isUnchecked = true
            return
        }
        guard let test = value["test"], !test.isNull else {
            return addFinding(.otherwise("the image's health check applies, with the image's intervals"))
        }
        let check: HealthCheck?
        if let text = test.text {
            check =
                text.isEmpty || text == "NONE" ? nil : HealthCheck(test: .command(["/bin/sh", "-c", text]))
        } else {
            let words = try test.requireStrings("test")
            check = try test.withSourceLocation { () throws(ConfigurationError) in
                // With `CMD-SHELL`, pass any additional words to the shell as its own arguments.
                words.first == "CMD-SHELL" && words.count > 2
                    ? HealthCheck(test: .command(["/bin/sh", "-c"] + words.dropFirst()))
                    : try ConfigurationGrammar.parseHealthCheck(words: words)
            }
        }
        guard var check else {
            workload.isUnchecked = true
            return
        }
        check.restarts = false
        if let retries = try value["retries"]?.requireString("retries"), let count = UInt32(retries),
            count > 0
        {
            check.retries = min(count, Limits.healthRetriesMaximum)
        }
        let durations: [(String, WritableKeyPath<HealthCheck, MonotonicTime.Duration>)] = [
            ("interval", \.interval), ("timeout", \.timeout), ("start_period", \.startPeriod),
            ("start_interval", \.startInterval),
        ]
        for (key, location) in durations {
            guard let duration = try self.parseDuration(value[key], key) else { continue }
            // As in Docker, a zero duration selects the default, except for `start_period`.
            if duration.milliseconds > 0 || key == "start_period" { check[keyPath: location] = duration }
        }
        if let contradiction = check.validationError {
            throw value.attachingSourceLocation(to: contradiction)
        }
        configuration.health = check
    }

    private func parseDuration(_ value: ComposeValue?, _ key: String) throws(FileLineDiagnostic)
        -> MonotonicTime.Duration?
    {
        guard let value, !value.isNull else { return nil }
        let text = try value.requireString(key)
        return try value.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseDuration(text)
        }
    }

    // MARK: Restarting and stopping

    mutating func readRestart(_ value: ComposeValue) throws(FileLineDiagnostic) {
        // The policy may also be `false`, because some YAML writers treat an unquoted `no` as a boolean.
        var text = try value.requireString("restart")
        if text.lowercased().hasPrefix("on-failure:") {
            addFinding(.otherwise("the program is restarted indefinitely, with backoff"))
            text = "on-failure"
        }
        guard !text.isEmpty else { return }
        configuration.restart = try value.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseRestartPolicy(text)
        }
        workload.forbidsRestart = configuration.restart == .never
    }

    mutating func readStopSignal(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let text = try value.requireString("stop_signal")
        configuration.image.stopSignal = try value.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseStopSignal(text)
        }
    }

    mutating func readInit(_ value: ComposeValue) throws(FileLineDiagnostic) {
        configuration.hasInit = try value.requireBoolean("init")
    }

    mutating func readStopGracePeriod(_ value: ComposeValue) throws(FileLineDiagnostic) {
        workload.stopTimeout = try parseDuration(value, "stop_grace_period")
    }

    mutating func readLogging(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let driver = try value["driver"]?.requireString("driver") ?? "json-file"
        guard ["json-file", "local", "journald", ""].contains(driver) else {
            return addFinding(.otherwise("output goes to mesh logs, not to \(driver)"))
        }
        guard let size = value["options"]?["max-size"]?.text else { return }
        let files = value["options"]?["max-file"]?.text.map { ",keep=\($0)" } ?? ""
        configuration.log = try value.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseOutputRetention(size + files)
        }
    }

    // MARK: Instance count and placement

    mutating func readReplicaCount(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let text = try value.requireString("scale")
        configuration.placement.count = try value.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseInstanceCount(text)
        }
    }

    mutating func readDeploy(_ value: ComposeValue) throws(FileLineDiagnostic) {
        if let replicas = value["replicas"] { try readReplicaCount(replicas) }
        switch try value["mode"]?.requireString("mode") ?? "replicated" {
        case "replicated": break
        case "global": configuration.placement.count = .eachHost
        case "replicated-job", "global-job":
            configuration.restart = .onFailure
            workload.job.isDeclared = true
        case let mode:
            throw value.errorAtLocation("unknown mode \(mode)", fix: "use replicated or global")
        }
        if let condition = try value["restart_policy"]?["condition"]?.requireString("condition") {
            // Also accept the values of the service-level `restart` key, because existing compose files use those values as a
            // `condition`.
            let restart =
                condition == "any" ? .always : try? ConfigurationGrammar.parseRestartPolicy(condition)
            guard let restart else {
                throw value.errorAtLocation(
                    "unknown condition \(condition)", fix: "use any, on-failure or none")
            }
            configuration.restart = restart
            workload.forbidsRestart = restart == .never
        } else if value["restart_policy"] != nil {
            configuration.restart = .always
        }
        if value["endpoint_mode"]?.text?.lowercased() == "dnsrr" {
            workload.listNames = [InstanceAddressAndDNSInfo.anyName]
        }
        configuration.placement.endsFirst = value["update_config"]?["order"]?.text == "stop-first"
        if let limits = value["resources"]?["limits"] { try readLimitsOfDeploySection(limits) }
        let reserved = value["resources"]?["reservations"]
        if let devices = reserved?["devices"] { try readDeviceRequests(devices) }
        if let memory = reserved?["memory"] { try readReservedMemory(memory) }
        if let processors = try reserved?["cpus"]?.requireString("cpus") {
            try addResourceReservation("processors=\(processors)", value)
        }
        for item in value["placement"]?["constraints"]?.items ?? [] { try readPlacementConstraint(item) }
    }

    mutating func readReservedMemory(_ value: ComposeValue) throws(FileLineDiagnostic) {
        try addResourceReservation("memory=\(try value.requireString("memory"))", value)
    }

    private mutating func addResourceReservation(_ text: String, _ value: ComposeValue)
        throws(FileLineDiagnostic)
    {
        var reserve = configuration.placement.reserve
        try value.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseResourceRequest(text, into: &reserve)
        }
        configuration.placement.reserve = reserve
    }

    /// Reads a placement constraint such as `node.labels.disk == ssd`.
    private mutating func readPlacementConstraint(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let text = try value.requireString("constraints").filter { $0 != " " }
        let subjects = [("node.hostname", "host"), ("node.labels.", ""), ("engine.labels.", "")]
        guard let (subject, label) = subjects.first(where: { text.hasPrefix($0.0) }) else {
            return addFinding(
                .otherwise("hosts are selected only by name and label, not by \(text)"))
        }
        let condition = try value.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseHostConstraint(label + text.dropFirst(subject.count))
        }
        configuration.placement.conditions.append(condition)
    }

    // MARK: Process limits and isolation

    /// The setrlimit(2) resource number of each ulimit on Linux.
    private static let limitNumbers: [String: UInt32] = [
        "cpu": 0, "fsize": 1, "data": 2, "stack": 3, "core": 4, "rss": 5, "nproc": 6, "nofile": 7,
        "memlock": 8,
        "as": 9, "locks": 10, "sigpending": 11, "msgqueue": 12, "nice": 13, "rtprio": 14, "rttime": 15,
    ]

    mutating func readUlimits(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for entry in value.entries {
            guard let resource = ComposeServiceParser.limitNumbers[entry.key] else {
                throw entry.value.errorAtLocation(
                    "unknown ulimit \(entry.key)", fix: "use a name such as nofile, nproc or memlock")
            }
            let soft = try ComposeServiceParser.ulimitValue(
                entry.value["soft"] ?? entry.value["hard"] ?? entry.value)
            let hard = try ComposeServiceParser.ulimitValue(
                entry.value["hard"] ?? entry.value["soft"] ?? entry.value)
            workload.limits.append(.init(resource: resource, soft: soft, hard: max(soft, hard)))
        }
    }

    private static func ulimitValue(_ value: ComposeValue) throws(FileLineDiagnostic) -> UInt64 {
        let text = try value.requireString("ulimits")
        if text == "-1" || text == "unlimited" { return .max }
        guard let number = UInt64(text) else {
            throw value.errorAtLocation(
                "the limit \"\(text)\" is not a number", fix: "use a number, or -1 for unlimited")
        }
        return number
    }

    mutating func readRuntime(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let text = try value.requireString("runtime")
        guard !["runc", "crun", "io.containerd.runc.v2", "nvidia", ""].contains(text) else { return }
        throw value.errorAtLocation("unsupported runtime \(text)", fix: "remove it")
    }

    /// Rejects a setting that would share a service's private resource, such as its processes. `what` names that resource.
    mutating func rejectSharedNamespace(_ value: ComposeValue, _ what: String) throws(FileLineDiagnostic) {
        let text = try value.requireString(what)
        guard !["", "private", "shareable", "none"].contains(text) else { return }
        throw value.errorAtLocation("a service can't share its \(what) with \(text)", fix: "remove the key")
    }
}
