// Checks that the values of a configuration agree with each other.

import Identity
import Primitives

extension WorkloadConfiguration {
    /// A configuration value that contradicts another value.
    package struct ValidationIssue: Hashable, Sendable {
        /// The key in the config file, and the index of the offending entry.
        package let key: String
        package let index: Int
        package let error: ConfigurationError
    }

    /// Returns all contradictions between the configuration's values; empty if there are none.
    package func contradictions() -> [ValidationIssue] {
        var found: [ValidationIssue] = []
        found += duplicateEntryErrors("serves", serves.map(\.description))
        found += duplicateEntryErrors(
            "accepts", accepts.map { $0.requests.isEmpty ? "\($0.from)" : $0.spellingWithRequests })
        found += duplicateEntryErrors(
            "calls", calls.map { call in call.target.description + (call.port.map { ":\($0)" } ?? "") })
        found += duplicateEntryErrors("egress", egress.map(\.spelling))
        found += duplicateEntryErrors("sockets", sockets)
        found += duplicateEntryErrors("run-directories", runDirectories)
        found += duplicateEntryErrors("listen", listen)
        found += duplicateEntryErrors("advertise", advertise)
        found += unservedPortErrors()
        found += httpSettingErrors()
        found += duplicatePublishErrors()
        found += publishTargetErrors()
        found += programContradictions()
        found += missingImageErrors()
        found += missingScheduleTimeErrors()
        found += missingImageTagErrors()
        if let error = placement.autoscalingError {
            found.append(ValidationIssue(key: "instances", index: 0, error: error))
        }
        if let error = placement.data.backup?.contradiction {
            found.append(ValidationIssue(key: "backup", index: 0, error: error))
        }
        found += channelSettingErrors()
        found += poolErrors()
        return found
    }

    /// Returns warnings about values that are valid, but probably don't mean what their author intended.
    package func warnings() -> [ValidationIssue] {
        var found: [ValidationIssue] = []
        for (index, accept) in accepts.enumerated() {
            guard case .exactly(let name) = accept.from.patternInPool.name,
                ["all", "any", "anyone", "everybody", "everyone", "public"].contains(name)
            else { continue }
            found.append(
                ValidationIssue(
                    key: "accepts", index: index,
                    error: ConfigurationError(
                        "accepts matches only a workload literally named \(name)",
                        fix: "write \"*\" for all workloads in this namespace, or \"*/*\" for all namespaces")
                ))
        }
        for (index, line) in egress.enumerated() {
            guard let host = line.host,
                ["all", "any", "anywhere", "everything", "external", "internet", "outside", "world"].contains(
                    host)
            else { continue }
            found.append(
                ValidationIssue(
                    key: "egress", index: index,
                    error: ConfigurationError(
                        "egress matches only a host literally named \(host)",
                        fix: "write public for everything but private addresses")))
        }
        found += warningsForPortsInPublishes()
        found += httpWarnings()
        if consistency == .strong, placement.count == .number(2) {
            found.append(
                ValidationIssue(
                    key: "instances", index: 0,
                    error: ConfigurationError(
                        "strong state with two instances is unavailable while either is down",
                        fix: "write 3, or run a witness on a third machine (consistency: witness)")))
        }
        if let telemetry, telemetry.base.hasSuffix("/v1/traces") {
            found.append(
                ValidationIssue(
                    key: "otlp", index: 0,
                    error: ConfigurationError(
                        "otlp ends in /v1/traces, so spans are posted to \(telemetry.path)",
                        fix: "remove /v1/traces, which is appended automatically")))
        }
        return found
    }

    func duplicateEntryErrors(_ key: String, _ entries: [String]) -> [ValidationIssue] {
        var seen: Set<String> = []
        var found: [ValidationIssue] = []
        for (index, entry) in entries.enumerated() where !seen.insert(entry).inserted {
            found.append(
                ValidationIssue(
                    key: key, index: index,
                    error: ConfigurationError("\(key) lists \(entry) twice", fix: "keep one of them")))
        }
        if entries.count > Limits.configurationListMaximum {
            found.append(
                ValidationIssue(
                    key: key, index: Limits.configurationListMaximum,
                    error: ConfigurationError(
                        "\(key) has \(entries.count) entries",
                        fix: "keep at most \(Limits.configurationListMaximum)")))
        }
        return found
    }

    /// Returns the contradictions in the `programs` and `ends` keys.
    private func programContradictions() -> [ValidationIssue] {
        var found = duplicateEntryErrors("programs", programs.map(\.name))
        func addError(_ key: String, _ what: String, _ fix: String) {
            found.append(ValidationIssue(key: key, index: 0, error: ConfigurationError(what, fix: fix)))
        }
        if programs.count > Limits.workloadProgramsMaximum {
            addError(
                "programs", "too many programs: \(programs.count)",
                "use at most \(Limits.workloadProgramsMaximum)")
        }
        let names = Set(programs.map(\.name))
        for program in programs {
            if program.command.isEmpty, !program.hasImage {
                addError(
                    "programs", "the program \(program.name) has no command",
                    "add command: [PROGRAM, ARGUMENT]")
            }
            if let need = program.needs.first(where: { !names.contains($0.name) || $0.name == program.name })
            {
                addError(
                    "programs",
                    "\(program.name) needs \(need.name), which is not another program of this workload",
                    "correct its name")
            }
        }
        if image.name.isEmpty, let program = programs.first(where: { !$0.hasImage }),
            let other = programs.first(where: \.hasImage)
        {
            addError(
                "programs", "\(program.name) runs on the host, but \(other.name) runs in an image",
                "give \(program.name) an image too, or set image for the whole workload")
        }
        if StartDependency.findDependencyCycle(in: programDependencies) != nil {
            addError(
                "programs", "the programs have a dependency cycle",
                "remove one of the needs")
        }
        if !programs.isEmpty, !command.isEmpty {
            addError("programs", "command and programs are both set", "move the command into programs")
        }
        if !["all", "any"].contains(ends), !programs.contains(where: { $0.name == ends }) {
            let names = programs.map(\.name).joined(separator: ", ")
            addError(
                "ends", "ends refers to an unknown program \(ends)",
                names.isEmpty ? "remove ends" : "write all, any or one of: \(names)")
        }
        return found
    }

    private var programDependencies: [WorkloadName: [StartDependency]] {
        var needs: [WorkloadName: [StartDependency]] = [:]
        func parseProgramName(_ text: String) -> WorkloadName? {
            try? WorkloadName(namespace: "default", name: text)
        }
        for program in programs {
            guard let own = parseProgramName(program.name) else { continue }
            needs[own] = program.needs.compactMap { need in
                parseProgramName(need.name).map { StartDependency(workload: $0, condition: .started) }
            }
        }
        return needs
    }

    private func missingScheduleTimeErrors() -> [ValidationIssue] {
        [("schedule", schedule), ("update", placement.update)].filter { !$1.isSet && $1 != Schedule() }.map {
            key, _ in
            let error = ConfigurationError("\(key) has no time", fix: "add at: \"0 3 * * *\"")
            return ValidationIssue(key: key, index: 0, error: error)
        }
    }

    private func missingImageTagErrors() -> [ValidationIssue] {
        guard placement.update.isSet, images.allSatisfy({ $0.name.contains("@") }) else { return [] }
        let error = ConfigurationError(
            "update requires an image that is referenced by tag",
            fix: "use a tag without a digest, such as nginx:1.27, or remove update")
        return [ValidationIssue(key: "update", index: 0, error: error)]
    }

    /// Returns an error for each setting that requires an image, if the configuration has none.
    private func missingImageErrors() -> [ValidationIssue] {
        guard image.name.isEmpty else { return [] }
        var found: [ValidationIssue] = []
        func addError(_ key: String, _ error: ConfigurationError) {
            found.append(ValidationIssue(key: key, index: 0, error: error))
        }
        if let refusal = user.errorForHostProgram { addError("user", refusal) }
        for case .path(let path, let target, _) in image.devices where target != path {
            addError(
                "devices",
                ConfigurationError(
                    "cannot map \(path) to \(target) for a program without an image",
                    fix: "write only \(path), or add image: NAME"))
        }
        for (key, isThere) in [
            ("entrypoint", !image.entrypoint.isEmpty), ("volumes", !image.volumes.isEmpty),
            ("hostname", !image.hostName.isEmpty && primaryProgram == nil),
            ("capabilities", !image.capabilities.isEmpty),
            ("read-only", image.isReadOnly),
        ] where isThere {
            addError(
                key,
                ConfigurationError(
                    "\(key) requires an image",
                    fix: "add image: NAME, or remove \(key): a program without an image sees the host's files"
                ))
        }
        return found
    }

    private func duplicatePublishErrors() -> [ValidationIssue] {
        var found =
            publish.count > Limits.configurationListMaximum
            ? duplicateEntryErrors("publish", publish.map(\.spelling)) : []
        for (index, publication) in publish.enumerated() {
            guard let first = publish[..<index].first(where: { $0.collides(with: publication) }) else {
                continue
            }
            found.append(
                ValidationIssue(
                    key: "publish", index: index,
                    error: ConfigurationError(
                        "publish uses host port \(publication.port) twice: \(first.spelling) and "
                            + publication.spelling,
                        fix: "give one of them another port or address")))
        }
        return found
    }

    private func unservedPortErrors() -> [ValidationIssue] {
        // Skip the check if the config's `serves` is empty or contains `any`. The program's listening sockets then decide which
        // ports are served.
        guard !serves.isEmpty, !serves.contains(.any) else { return [] }
        let served = servedPortNumbers
        var found: [ValidationIssue] = []
        for (index, accept) in accepts.enumerated() {
            for port in accept.ports where !served.contains(port) {
                let known = Set(serves.map(\.port)).sorted().map(String.init).joined(separator: ", ")
                found.append(
                    ValidationIssue(
                        key: "accepts", index: index,
                        error: ConfigurationError(
                            "accepts uses port \(port), which serves doesn't list",
                            fix: "add it to serves, or use one of: \(known)")))
            }
        }
        return found
    }
}

extension WorkloadConfiguration {
    /// Returns the config keys that have a different value in `other`, and whose reload behaviour is `change`.
    package func changedKeys(
        handledAs change: ConfigurationKey.ReloadBehavior, in other: WorkloadConfiguration
    ) -> [String] {
        ConfigurationKey.all.filter { $0.change == change && $0.differs(self, other) }.map(\.name)
    }

    /// Returns the changed config keys that make a reload to `other` fail, because they can't change while the workload runs.
    /// Keys that a reload ignores are left out. Where only part of a key can't change, the entry is a phrase such as "the http
    /// ports of serves".
    ///
    /// - Parameter keepsState: whether the running workload already has a state store, regardless of its configuration.
    package func changedKeysNeedingRestart(
        in other: WorkloadConfiguration, hasStateStore keepsState: Bool = false
    ) -> [String] {
        // Adding the first pub/sub channels needs a restart. The state store at `state.mesh` serves the channels, and this
        // workload was started without one.
        let begins = !keepsState && !hasState && other.hasState && consistency == other.consistency
        return changedKeys(handledAs: .fixed, in: other)
            + (begins ? ["the first of publishes and subscribes"] : [])
            + (addressAliases == other.addressAliases ? [] : ["names"])
            + (httpProgramPorts == other.httpProgramPorts ? [] : ["the http ports of serves"])
    }

    /// The aliases in `names` that map to IP addresses. They are written to the program's /etc/hosts.
    private var addressAliases: [NameAlias] {
        names.filter { if case .address = $0.target { true } else { false } }
    }

    /// Returns the keys whose values differ in `other`, and that a reload can apply.
    package func changedReloadableKeys(in other: WorkloadConfiguration) -> [String] {
        changedKeys(handledAs: .live, in: other)
    }
}
