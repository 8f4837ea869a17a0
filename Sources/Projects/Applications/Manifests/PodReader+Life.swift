// Reads a Pod's probes, lifecycle, instance count, placement and privileges.

import Primitives
import Workloads

/// A container's liveness, readiness and startup probes, from which its health and readiness checks are derived.
struct KubernetesContainerProbes: Hashable {
    var liveness: HealthCheck?
    var readiness: HealthCheck?
    /// The time that the program may take to start.
    var start = MonotonicTime.Duration.seconds(0)

    /// The readiness condition that determines when Services route to the Pod, or nil if it has no readiness probe.
    var readinessCondition: ReadinessSource? {
        guard let readiness else { return nil }
        return liveness == nil ? .healthy : .check(makeHealthCheck(from: readiness, restartsOnFailure: false))
    }

    /// The health check: the liveness probe, which restarts the program on failure, or else the readiness probe.
    var healthCheck: HealthCheck? {
        (liveness ?? readiness).map { makeHealthCheck(from: $0, restartsOnFailure: liveness != nil) }
    }

    /// The checks for one container of a multi-container Pod, in which each container is restarted individually.
    var programChecks: (health: HealthCheck?, readiness: HealthCheck?) {
        (
            liveness.map { makeHealthCheck(from: $0, restartsOnFailure: true) },
            readiness.map { makeHealthCheck(from: $0, restartsOnFailure: false) }
        )
    }

    /// Expands `$(NAME)` references in the probes' commands.
    mutating func expandVariables(_ variables: [String]) {
        for probe in [\KubernetesContainerProbes.liveness, \KubernetesContainerProbes.readiness] {
            guard case .command(let words)? = self[keyPath: probe]?.test else { continue }
            self[keyPath: probe]?.test = .command(
                words.map { ManifestStringParsing.expandVariables($0, variables) })
        }
    }

    private func makeHealthCheck(from probe: HealthCheck, restartsOnFailure restarts: Bool) -> HealthCheck {
        var check = probe
        check.restarts = restarts
        check.startPeriod = max(check.startPeriod, start)
        return check
    }
}

extension WorkloadConfiguration {
    /// Removes all readiness checks, so that callers can discover the workload regardless of its probes.
    mutating func removeReadinessChecks() {
        readiness = nil
        for index in programs.indices { programs[index].readiness = nil }
    }
}

extension PodReader {
    // MARK: Probes

    mutating func readLiveness(_ value: ComposeValue) throws(FileLineDiagnostic) {
        probes.liveness = try parseProbe(value)
    }

    mutating func readReadiness(_ value: ComposeValue) throws(FileLineDiagnostic) {
        probes.readiness = try parseProbe(value)
    }

    mutating func readStartupProbe(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let check = try parseProbe(value)
        probes.start = check.startPeriod + .milliseconds(check.interval.milliseconds * UInt64(check.retries))
        // Without other probes, use the startup probe for readiness, because nothing else shows when the program has started.
        if probes.liveness == nil, probes.readiness == nil { probes.readiness = check }
    }

    private func parseProbe(_ value: ComposeValue) throws(FileLineDiagnostic) -> HealthCheck {
        var check = HealthCheck(test: try probeHandler(value))
        check.interval = try probeDuration(value, "periodSeconds", defaultSeconds: 10)
        check.timeout = try probeDuration(value, "timeoutSeconds", defaultSeconds: 1)
        check.startPeriod = try probeDuration(value, "initialDelaySeconds", defaultSeconds: 0)
        if let count = try value["failureThreshold"]?.requireNonNegativeInteger("failureThreshold") {
            check.retries = UInt32(min(max(count, 1), Int(Limits.healthRetriesMaximum)))
        }
        if let contradiction = check.validationError {
            throw value.attachingSourceLocation(to: contradiction)
        }
        return check
    }

    private func probeDuration(
        _ value: ComposeValue, _ key: String, defaultSeconds usual: Int
    ) throws(FileLineDiagnostic) -> MonotonicTime.Duration {
        let count = try value[key]?.requireNonNegativeInteger(key) ?? usual
        let least = key == "initialDelaySeconds" ? 0 : 1
        return min(.seconds(UInt64(max(count, least))), Limits.healthDurationMaximum)
    }

    private func probeHandler(_ value: ComposeValue) throws(FileLineDiagnostic) -> HealthCheck.CheckMethod {
        if let command = value["exec"]?["command"] { return .command(try command.requireStrings("command")) }
        if let page = value["httpGet"] {
            if let name = page["host"]?.text, !["", "localhost", "127.0.0.1"].contains(name) {
                throw page.errorAtLocation(
                    "a probe can check only its own Pod, not \(name)", fix: "remove host")
            }
            // For HTTPS, check only that the port is open, because a full probe would have to trust the server's certificate.
            let isPlain = page["scheme"]?.text?.uppercased() != "HTTPS"
            let text = try page["path"]?.requireString("path") ?? "/"
            let path = text.hasPrefix("/") ? text : "/" + text
            guard path.utf8.allSatisfy({ $0 > 0x20 && $0 < 0x7F }) else {
                throw page.errorAtLocation(
                    "\"\(path)\" contains characters that are invalid in a URL",
                    fix: "percent-encode them, as in %20")
            }
            return .probe(
                HealthCheckPortProbe(
                    port: try resolveProbePort(page["port"], page), path: isPlain ? path : nil))
        }
        guard let socket = value["tcpSocket"] ?? value["grpc"] else {
            throw value.errorAtLocation(
                "the probe has no handler", fix: "add httpGet, tcpSocket, grpc or exec")
        }
        return .probe(HealthCheckPortProbe(port: try resolveProbePort(socket["port"], socket), path: nil))
    }

    /// Resolves a probe's port, which is a number or the name of one of the container's ports.
    private func resolveProbePort(_ value: ComposeValue?, _ location: ComposeValue) throws(FileLineDiagnostic)
        -> UInt16
    {
        guard let value else {
            throw location.errorAtLocation("the probe has no port", fix: "add port: 8080")
        }
        let text = try value.requireString("port")
        if let port = ports.first(where: { $0.name == text && !text.isEmpty }) { return port.port.port }
        guard let number = UInt16(text), number > 0 else {
            throw value.errorAtLocation(
                "the container has no port \(text)", fix: "add {name: \(text), containerPort: …} to its ports"
            )
        }
        return number
    }

    // MARK: Lifecycle

    mutating func readTerminationGrace(_ value: ComposeValue) throws(FileLineDiagnostic) {
        workload.stopTimeout = .seconds(
            UInt64(min(try value.requireNonNegativeInteger("terminationGracePeriodSeconds"), 86_400)))
    }

    mutating func readRestartPolicy(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let text = try value.requireString("restartPolicy")
        switch (text, object.kind) {
        // Leave a Job's restart policy unchanged, because a failed Job is retried in either case, subject to `backoffLimit`.
        case ("Never", _) where isJob, ("OnFailure", _) where isJob: break
        case ("Always", _) where isJob:
            throw value.errorAtLocation(
                "a Job can't have restartPolicy: Always", fix: "use Never or OnFailure")
        case ("Always", _): configuration.restart = .always
        case ("OnFailure", .pod): configuration.restart = .onFailure
        case ("Never", .pod):
            configuration.restart = .never
            workload.forbidsRestart = true
        case ("OnFailure", _), ("Never", _):
            throw value.errorAtLocation(
                "a \(object.kind.rawValue) always restarts its containers",
                fix: "use a Pod or Job for a program that exits")
        default:
            throw value.errorAtLocation(
                "unknown restartPolicy \(text)", fix: "use Always, OnFailure or Never")
        }
    }

    mutating func readBackoffLimit(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let retries: Int = try value.requireNonNegativeInteger("backoffLimit")
        if retries == 0 {
            configuration.restart = .never
        } else {
            workload.job.retries = UInt32(clamping: retries)
        }
    }

    /// Reads `activeDeadlineSeconds`.
    ///
    /// - Parameter isOfPod: whether the field is in the Pod's spec. In a Job's Pod, the field limits each attempt instead of the
    ///   whole Job.
    mutating func readActiveDeadlineSeconds(_ value: ComposeValue, isInPodSpec isOfPod: Bool)
        throws(FileLineDiagnostic)
    {
        guard isJob || object.kind == .pod else {
            return addFinding(.otherwise("only a Job or a Pod has a deadline"))
        }
        let seconds: Int = try value.requireNonNegativeInteger("activeDeadlineSeconds")
        guard seconds > 0 else { return addFinding(.otherwise("0 means no deadline")) }
        let duration = MonotonicTime.Duration.seconds(min(UInt64(seconds), Limits.jobSecondsMaximum))
        if isOfPod, isJob { workload.job.tryDeadline = duration } else { workload.job.deadline = duration }
    }

    // MARK: Instance count

    mutating func readReplicaCount(_ value: ComposeValue) throws(FileLineDiagnostic) {
        // Ignore `replicas` for a numbered member of a set, such as a StatefulSet's Pod, because each member is a separate workload.
        guard ordinal == nil else { return }
        let text = try value.requireString("replicas")
        configuration.placement.count = try value.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseInstanceCount(text)
        }
    }

    /// Reads `completions` of a Job that isn't indexed.
    mutating func readCompletions(_ value: ComposeValue) throws(FileLineDiagnostic) {
        guard ordinal == nil else { return }
        try readReplicaCount(value)
        let together = try object.jobSpec?["parallelism"]?.requireNonNegativeInteger("parallelism") ?? 1
        if configuration.placement.count != .number(UInt64(together)) {
            addFinding(.otherwise("all instances run in parallel"))
        }
    }

    mutating func readParallelism(_ value: ComposeValue) throws(FileLineDiagnostic) {
        if object.jobSpec?["completions"] == nil { try readReplicaCount(value) }
    }

    mutating func readSuspendField(_ value: ComposeValue) throws(FileLineDiagnostic) {
        if try value.requireBoolean("suspend") { configuration.placement.count = .number(0) }
    }

    // MARK: Schedules

    mutating func readSchedule(_ value: ComposeValue) throws(FileLineDiagnostic) {
        var fields = try value.requireString("schedule").split(separator: " ").map(String.init)
        if fields.count == 5 {
            // Mimic Kubernetes: `*/60` minutes and `*/24` hours mean 0. If both the day of the month and the day of the week are
            // restricted, even by `*/2`, a day needs to match only one of the two fields.
            if fields[0] == "*/60" { fields[0] = "0" }
            if fields[1] == "*/24" { fields[1] = "0" }
            if ![fields[2], fields[4]].contains(where: { ["*", "?", "*/1"].contains($0) }) {
                if fields[2].hasPrefix("*/") { fields[2] = "1-31" + fields[2].dropFirst() }
                if fields[4].hasPrefix("*/") { fields[4] = "0-6" + fields[4].dropFirst() }
            }
        }
        let text = fields.joined(separator: " ")
        try value.withSourceLocation { () throws(ConfigurationError) in
            try configuration.schedule.parseSetting(text)
        }
        if !configuration.schedule.isSet {
            throw value.errorAtLocation("the CronJob has no schedule", fix: "write schedule: \"0 3 * * *\"")
        }
    }

    mutating func readConcurrencyPolicy(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let text = try value.requireString("concurrencyPolicy")
        guard let overlap = Schedule.RunOverlapPolicy(rawValue: text.lowercased()) else {
            throw value.errorAtLocation(
                "unknown concurrencyPolicy \(text)", fix: "use Allow, Forbid or Replace")
        }
        configuration.schedule.overlap = overlap
    }

    /// Throws if the selector doesn't match the template's labels. Kubernetes rejects this too, because the object would create
    /// Pods indefinitely.
    mutating func requireSelectorMatchesPodLabels(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let isPlain = object.kind == .replicationController
        let selector = isPlain ? LabelSelector(plain: value) : try LabelSelector(value)
        guard !selector.matches(object.podLabels) else { return }
        throw value.errorAtLocation(
            "the template's labels don't match the selector: \(selector.displayText)",
            fix: "add the same labels to template.metadata.labels")
    }

    // MARK: Placement

    mutating func readNodeSelector(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for entry in value.entries {
            try addHostLabelCondition(
                entry.key, "In", [try entry.value.requireString(entry.key)], entry.value)
        }
    }

    mutating func readNodeAffinity(_ value: ComposeValue) throws(FileLineDiagnostic) {
        guard let terms = value["requiredDuringSchedulingIgnoredDuringExecution"]?["nodeSelectorTerms"] else {
            return
        }
        guard terms.items.count == 1 else {
            throw terms.errorAtLocation(
                "alternative node selector terms aren't supported",
                fix: "use exactly one entry in nodeSelectorTerms")
        }
        for item in terms.items[0]["matchExpressions"]?.items ?? [] {
            try addHostLabelCondition(
                try item["key"]?.requireString("key") ?? "",
                try item["operator"]?.requireString("operator") ?? "",
                try item["values"]?.requireStrings("values") ?? [], item)
        }
        if let fields = terms.items[0]["matchFields"] {
            throw fields.errorAtLocation(
                "matchFields isn't supported", fix: "write nodeSelector: {kubernetes.io/hostname: NAME}")
        }
    }

    private mutating func addHostLabelCondition(
        _ label: String, _ way: String, _ values: [String], _ location: ComposeValue
    ) throws(FileLineDiagnostic) {
        let name = label.split(separator: "/").last.map(String.init) ?? label
        if label.contains("kubernetes.io/"), ["os", "arch"].contains(name) {
            if name == "os", values != ["linux"] {
                throw location.errorAtLocation("all hosts run Linux", fix: "remove the condition")
            }
            if name == "arch" { addFinding(.otherwise("the image for the host's architecture is used")) }
            return
        }
        let isWanted = way == "In"
        guard isWanted && values.count == 1 || way == "NotIn" else {
            throw location.errorAtLocation(
                "cannot select hosts by \(label) \(way) \(values.joined(separator: ", "))",
                fix: "give the intended hosts a common label, and select one value")
        }
        for value in values {
            let text = "\(label == "kubernetes.io/hostname" ? "host" : label)\(isWanted ? "=" : "!=")\(value)"
            let condition = try location.withSourceLocation { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseHostConstraint(text)
            }
            if !configuration.placement.conditions.contains(condition) {
                configuration.placement.conditions.append(condition)
            }
        }
    }

    mutating func readNodeName(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let name = try value.requireString("nodeName")
        configuration.placement.conditions.append(
            try value.withSourceLocation { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseHostConstraint("host=\(name)")
            })
    }

    mutating func readResources(_ value: ComposeValue) throws(FileLineDiagnostic) {
        resources = value
        for (section, name) in [("limits", "limits"), ("requests", "requests")] {
            try checkResources(value[section], of: section)
            for entry in value[section]?.entries ?? []
            where entry.key.contains("/") && entry.value.text != "0" {
                throw entry.value.errorAtLocation(
                    "\(entry.key) in \(name): host devices aren't supported in manifests",
                    fix: "run this workload from a compose file, with devices:")
            }
        }
        try readLimits(value["limits"])
        // A missing request defaults to the limit.
        let asked = { (key: String) in value["requests"]?[key] ?? value["limits"]?[key] }
        if let memory = asked("memory") {
            configuration.placement.reserve.memory = UInt64(
                min(max(try memory.requireMemoryBytes("memory"), 0), 0x1p60))
        }
        if let processors = asked("cpu") {
            configuration.placement.reserve.processors = UInt64(
                (min(max(try processors.requireQuantity("cpu"), 0), 100_000) * 1_000).rounded())
        }
    }

    // MARK: User and group

    mutating func readUser(_ value: ComposeValue) throws(FileLineDiagnostic) {
        user = "\(try value.requireNonNegativeInteger("runAsUser"))"
        if user == "0", mustNotBeRoot {
            throw value.errorAtLocation("runAsNonRoot forbids the user 0", fix: "change runAsUser")
        }
    }

    mutating func readGroup(_ value: ComposeValue) throws(FileLineDiagnostic) {
        group = "\(try value.requireNonNegativeInteger("runAsGroup"))"
        if user == nil {
            addFinding(.otherwise("the image's group is used, because runAsUser isn't set"))
        }
    }

    mutating func readRunAsNonRoot(_ value: ComposeValue) throws(FileLineDiagnostic) {
        mustNotBeRoot = try value.requireBoolean("runAsNonRoot")
        guard mustNotBeRoot else { return }
        if user == "0" {
            throw value.errorAtLocation("runAsNonRoot conflicts with runAsUser: 0", fix: "change runAsUser")
        }
        if user == nil {
            addFinding(.otherwise("the image's user isn't checked; set runAsUser to choose the user"))
        }
    }

    // MARK: Host aliases

    mutating func readHostAliases(_ value: ComposeValue) throws(FileLineDiagnostic) {
        for item in value.items {
            let address = try item["ip"]?.requireString("ip") ?? ""
            for name in item["hostnames"]?.items ?? [] {
                let text = try name.requireString("hostnames")
                let known = try name.withSourceLocation { () throws(ConfigurationError) in
                    try ConfigurationGrammar.parseNameAlias("\(text)=\(address)", namespace: namespace)
                }
                guard case .address = known.target else {
                    throw item.errorAtLocation(
                        "\"\(address)\" is not a valid address", fix: "write ip: 192.0.2.7")
                }
                configuration.names.append(known)
            }
        }
    }
}
