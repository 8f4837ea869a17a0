// Reads a systemd service unit, such as those in Debian's packages (systemd.service(5), systemd.exec(5)).
//
// Theory of operation
//
// Most keys of the unit either become part of an `ImportedProgram` or produce a note for the user. `SystemdUnitKeyClassifier`
// decides which keys are silently ignored. Values, including those from EnvironmentFile, are fixed when the unit is read; running
// `mesh apply` again picks up changes. mesh's own keys, such as `accepts=`, `calls=` and `egress=`, go in the section [X-Mesh],
// which systemd ignores.

import Identity
import Primitives
import Workloads

package struct SystemdServiceReader {
    private var file = SystemdUnitFile()
    private let specifiers: SystemdSpecifiers
    private let host: ImportHostEnvironment
    private var program: ImportedProgram
    private var variables: [String: String] = [:]

    /// The PATH of system services.
    static let searchPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

    package static func isServiceUnit(_ text: String) -> Bool {
        text.lines.contains { line in
            let line = line.drop { $0.isWhitespace }
            return line.first == "[" && line.lowercased().hasPrefix("[service]")
        }
    }

    /// Parses a unit and its drop-ins.
    ///
    /// - Parameters:
    ///   - unit: the unit's name, such as `redis-server.service`, including its instance if it has one.
    ///   - directory: the directory that contains the unit file.
    ///   - holder: the command prefix that supervises a program that forks into the background (`Type=forking`).
    package static func parseUnit(
        _ text: String, unit: String, directory: String, host: ImportHostEnvironment,
        supervisorCommand holder: [String]
    ) throws(FileLineDiagnostic) -> ImportedProgram {
        let unit = unit.hasSuffix(".service") ? unit : unitNameFromHeaderComment(text) ?? unit
        var reader = SystemdServiceReader(
            specifiers: SystemdSpecifiers(unit: unit, host: host), host: host,
            program: ImportedProgram(
                name: unit.hasSuffix(".service") ? String(unit.dropLast(".service".count)) : unit, command: []
            ))
        do throws(FileLineDiagnostic) {
            try reader.file.appendEntries(parsing: text)
            for dropIn in SystemdDropIns.dropIns(unit, in: directory, host) {
                guard dropIn.text.utf8.count <= Limits.configurationBytesMaximum else {
                    throw FileLineDiagnostic(
                        1,
                        "its drop-in \(dropIn.file) is longer than \(Limits.configurationBytesMaximum) bytes",
                        fix: "shorten it")
                }
                try reader.file.appendEntries(parsing: dropIn.text, dropIn: dropIn.file)
            }
            try reader.readAllUnitSettings(supervisorCommand: holder)
        } catch { throw reader.file.resolvingLocation(error) }
        reader.program.notes = reader.program.notes.map(reader.file.resolvingLocation)
        return reader.program
    }

    /// Returns the unit's name from the path comment with which the output of `systemctl cat` starts. That name is used if the
    /// saved file's own name doesn't end in `.service`.
    private static func unitNameFromHeaderComment(_ text: String) -> String? {
        let first = text.prefix { !$0.isLineEnd }
        guard first.hasPrefix("# /"), first.hasSuffix(".service") else { return nil }
        return first.split(separator: "/").last.map(String.init)
    }

    private mutating func readAllUnitSettings(supervisorCommand holder: [String]) throws(FileLineDiagnostic) {
        program.notes = SystemdUnitKeyClassifier.unsupportedKeyNotes(file.entries)
        program.directory = "/"
        try readUser()
        try readEnvironment()
        try readServiceDirectorySettings()
        try readLimits()
        try readExecSettings(supervisorCommand: holder)
        try readRestart()
        for entry in file.entries where entry.section == "X-Mesh" {
            program.settings.append(.init(key: entry.key, value: entry.value, line: entry.line))
        }
        program.settings += ImportedProgram.MeshConfigSetting.settingsAllowingAllCallers(
            unlessSetIn: program.settings)
    }

    private func lastValue(_ key: String) throws(FileLineDiagnostic) -> (value: String, line: Int)? {
        guard let entry = file.lastEntry("Service", key) else { return nil }
        return (try specifiers.expand(entry.value, entry.line), entry.line)
    }

    /// Splits a value into words before expanding specifiers, so that an expansion always stays within one word.
    private func expandedWords(_ entry: SystemdUnitFile.Entry) throws(FileLineDiagnostic) -> [String] {
        var words: [String] = []
        for word in SystemdValueParsing.splitIntoWords(entry.value) {
            words.append(try specifiers.expand(word, entry.line))
        }
        return words
    }

    // MARK: User, directories, variables

    private mutating func readUser() throws(FileLineDiagnostic) {
        if let (name, line) = try lastValue("User"), name != host.userName {
            if host.userID == 0 {
                program.user = name
                program.preparation.user = name
            } else {
                program.notes.append(
                    FileLineDiagnostic(
                        line, "User=\(name) has no effect: only root can start a program as another user",
                        fix: "apply it as root, or let it run as \(host.userName)"))
            }
        } else if let (value, line) = try lastValue("DynamicUser"), SystemdServiceReader.isTrue(value) {
            program.notes.append(
                FileLineDiagnostic(line, "DynamicUser has no effect: no user is created", fix: "set User="))
        }
        guard let (directory, line) = try lastValue("WorkingDirectory") else { return }
        let path = directory.hasPrefix("-") ? String(directory.dropFirst()) : directory
        guard path == "~" || path.hasPrefix("/") else {
            throw FileLineDiagnostic(
                line, "WorkingDirectory=\(directory) is not an absolute path", fix: "start the path with /")
        }
        program.directory = path == "~" ? host.home : path
    }

    private mutating func readEnvironment() throws(FileLineDiagnostic) {
        if host.userID == 0 { setEnvironmentVariable(assignment: "PATH=\(SystemdServiceReader.searchPath)") }
        for entry in file.effectiveEntries(section: "Service", key: "Environment") {
            for word in try expandedWords(entry) where word.contains("=") {
                setEnvironmentVariable(assignment: word)
            }
        }
        for entry in file.effectiveEntries(section: "Service", key: "EnvironmentFile") {
            let value = try specifiers.expand(entry.value, entry.line)
            let path = value.hasPrefix("-") ? String(value.dropFirst()) : value
            guard let content = host.read(path) else {
                if value.hasPrefix("-") { continue }
                throw FileLineDiagnostic(
                    entry.line, "cannot read EnvironmentFile \(path)",
                    fix: "create it, or prefix the path with -")
            }
            guard content.count <= Limits.configurationBytesMaximum else {
                throw FileLineDiagnostic(
                    entry.line,
                    "the EnvironmentFile \(path) is longer than \(Limits.configurationBytesMaximum) bytes",
                    fix: "keep only variables in it")
            }
            for variable in SystemdEnvironmentFile.parseVariables(String(decoding: content, as: UTF8.self)) {
                setEnvironmentVariable(assignment: variable)
            }
        }
        for entry in file.effectiveEntries(section: "Service", key: "UnsetEnvironment") {
            for name in SystemdValueParsing.splitIntoWords(entry.value) {
                variables[String(name.prefix { $0 != "=" })] = nil
            }
        }
        program.environment = variables.map { "\($0)=\($1)" }.sorted()
    }

    private mutating func setEnvironmentVariable(assignment variable: String) {
        let name = variable.prefix { $0 != "=" }
        variables[String(name)] = String(variable.dropFirst(name.count + 1))
    }

    private mutating func readServiceDirectorySettings() throws(FileLineDiagnostic) {
        for (key, base) in [
            ("Runtime", "%t"), ("State", "%S"), ("Cache", "%C"), ("Logs", "%L"), ("Configuration", "%E"),
        ] {
            let mode = try lastValue("\(key)DirectoryMode").flatMap { UInt32($0.value, radix: 8) } ?? 0o755
            var paths: [String] = []
            for entry in file.effectiveEntries(section: "Service", key: "\(key)Directory") {
                for name in try expandedWords(entry) {
                    // Ignore the part after a colon, which names a symbolic link to the directory.
                    paths.append(try specifiers.expand(base, entry.line) + "/" + name.prefix { $0 != ":" })
                }
            }
            guard !paths.isEmpty else { continue }
            program.preparation.directories += paths.map { .init(path: $0, mode: mode) }
            program.environment.append("\(key.uppercased())_DIRECTORY=\(paths.joined(separator: ":"))")
        }
    }

    // MARK: Commands

    private mutating func readExecSettings(supervisorCommand holder: [String]) throws(FileLineDiagnostic) {
        program.preparation.steps = try pidFileRemovalSteps() + setupSteps(forKey: "ExecStartPre")
        program.preparation.laterSteps = try setupSteps(forKey: "ExecStartPost")
        let starts = file.effectiveEntries(section: "Service", key: "ExecStart")
        var found: [ExecCommand] = []
        for entry in starts { found += try parseExecCommands(entry) }
        guard let main = found.last else {
            throw FileLineDiagnostic(
                1, "the service has no ExecStart", fix: "add ExecStart=PROGRAM to [Service]")
        }
        // Run all but the last command as preparation steps. Only a oneshot unit has several, which run in sequence.
        for command in found.dropLast() {
            program.preparation.steps.append(
                .init(words: command.words, mayFail: command.mayFail, isPrivileged: command.isPrivileged))
        }
        program.command = main.words
        if main.isPrivileged { program.user = nil }
        try applyXMeshUserOverride()
        addNoteIfUnitOnlyRunsTrue(line: starts.last?.line ?? 1)
        if try lastValue("Type")?.value == "forking" { program.command = holder + main.words }
    }

    /// Returns a step that removes the unit's PID file, because a killed program leaves it behind and the next run might trust it.
    private func pidFileRemovalSteps() throws(FileLineDiagnostic) -> [PreLaunchSetup.SetupCommand] {
        guard let (name, _) = try lastValue("PIDFile") else { return [] }
        let path = name.hasPrefix("/") ? name : try specifiers.expand("%t/", 1) + name
        return [PreLaunchSetup.SetupCommand(removingPIDFile: path)]
    }

    private func setupSteps(forKey key: String) throws(FileLineDiagnostic) -> [PreLaunchSetup.SetupCommand] {
        let areForRoot =
            try lastValue("PermissionsStartOnly").map { SystemdServiceReader.isTrue($0.value) } ?? false
        var steps: [PreLaunchSetup.SetupCommand] = []
        for entry in file.effectiveEntries(section: "Service", key: key) {
            for command in try parseExecCommands(entry) {
                steps.append(
                    .init(
                        words: command.words, mayFail: command.mayFail,
                        isPrivileged: command.isPrivileged || areForRoot))
            }
        }
        return steps
    }

    private struct ExecCommand {
        var words: [String]
        var mayFail = false
        var isPrivileged = false
    }

    /// Parses the commands of an `Exec…` line, which may hold several, separated by semicolons.
    private func parseExecCommands(_ entry: SystemdUnitFile.Entry) throws(FileLineDiagnostic) -> [ExecCommand]
    {
        var commands: [ExecCommand] = []
        for words in try expandedWords(entry).split(separator: SystemdValueParsing.semicolon) {
            var command = ExecCommand(words: Array(words))
            var first = command.words[0][...]
            var keepsVariables = false
            var namesItself = false
            while let prefix = first.first, "@-:+!|".contains(prefix) {
                first.removeFirst()
                if prefix == "-" { command.mayFail = true }
                if prefix == "+" || prefix == "!" { command.isPrivileged = true }
                if prefix == ":" { keepsVariables = true }
                if prefix == "@" { namesItself = true }
            }
            command.words[0] = String(first)
            // Drop the custom argv[0] that the `@` prefix introduces, because mesh can't set it and it rarely matters.
            if namesItself, command.words.count > 1 { command.words.remove(at: 1) }
            if !keepsVariables {
                command.words =
                    [command.words[0]]
                    + SystemdValueParsing.substitutingVariables(Array(command.words.dropFirst()), variables)
            }
            guard !first.isEmpty else {
                throw FileLineDiagnostic(
                    entry.line, "\(entry.key) has no command", fix: "add the program's path")
            }
            commands.append(command)
        }
        return commands
    }

    /// Handles `user` in [X-Mesh], which overrides the unit's user. With `user=root`, the workload runs as root and knows all the
    /// host's users, and `setpriv` runs the program as the unit's user.
    private mutating func applyXMeshUserOverride() throws(FileLineDiagnostic) {
        guard let entry = file.lastEntry("X-Mesh", "user") else { return }
        guard let name = program.user else { return }
        program.user = nil
        guard entry.value == "root" else { return }
        guard let account = host.passwdEntry(forUser: name) else {
            throw FileLineDiagnostic(
                entry.line, "user \(name) doesn't exist on this host", fix: "create the user first")
        }
        let group = try lastValue("Group")?.value ?? account.group
        program.command =
            ["/usr/bin/setpriv", "--reuid=\(name)", "--regid=\(group)", "--init-groups", "--"]
            + program.command
        for variable in ["HOME=\(account.home)", "USER=\(name)", "LOGNAME=\(name)"] {
            let isGiven = program.environment.contains { $0.hasPrefix(variable.prefix { $0 != "=" } + "=") }
            if !isGiven { program.environment.append(variable) }
        }
    }

    /// Adds a note if the unit only runs `true` and merely groups other units, as Debian's postgresql.service does for its clusters.
    private mutating func addNoteIfUnitOnlyRunsTrue(line: Int) {
        guard program.command.count == 1, program.command[0].hasSuffix("/true") else { return }
        program.notes.append(
            FileLineDiagnostic(
                line, "the unit runs nothing itself, and only groups other units",
                fix: "apply those units, such as \(program.name)@INSTANCE.service"))
    }

    private mutating func readRestart() throws(FileLineDiagnostic) {
        // Default to `on-failure` except for oneshot units. Many units don't set `Restart`, but a user who applies a unit wants
        // its program kept running.
        let isTask = try lastValue("Type")?.value == "oneshot"
        let written = try lastValue("Restart")
        let value = (written?.value ?? (isTask ? "no" : "on-failure")).lowercased()
        if let written, !SystemdServiceReader.restarts.contains(written.value) {
            // Warn about an invalid `Restart=` value. systemd ignores an invalid value, and by default doesn't restart the service.
            let isNear = SystemdServiceReader.restarts.contains(value)
            program.notes.append(
                FileLineDiagnostic(
                    written.line, "Restart=\(written.value) is not a valid systemd value",
                    fix: "write Restart=\(isNear ? value : "on-failure"), which mesh assumes"))
        }
        program.restart =
            switch value {
            case "always": .always
            case "no", "on-success": .never
            default: .onFailure
            }
        for key in ["TimeoutSec", "TimeoutStopSec"] {
            guard let (text, _) = try lastValue(key) else { continue }
            // systemd treats zero as no limit. Approximate that, and `infinity` or an invalid duration, by one day.
            let duration = SystemdValueParsing.parseDuration(text) ?? .seconds(0)
            program.timeout = duration.nanoseconds == 0 ? .seconds(86_400) : duration
        }
    }

    private static let restarts = [
        "no", "on-success", "on-failure", "on-abnormal", "on-watchdog", "on-abort", "always",
    ]

    static func isTrue(_ text: String) -> Bool {
        ["1", "yes", "y", "true", "t", "on"].contains(text.lowercased())
    }
}

// MARK: - Limits

extension SystemdServiceReader {
    /// The setrlimit(2) resource number of each limit key on Linux.
    private static let limits: [(key: String, resource: UInt32)] = [
        ("LimitCPU", 0), ("LimitFSIZE", 1), ("LimitDATA", 2), ("LimitSTACK", 3), ("LimitCORE", 4),
        ("LimitRSS", 5),
        ("LimitNPROC", 6), ("LimitNOFILE", 7), ("LimitMEMLOCK", 8), ("LimitAS", 9), ("LimitLOCKS", 10),
        ("LimitSIGPENDING", 11), ("LimitMSGQUEUE", 12), ("LimitNICE", 13), ("LimitRTPRIO", 14),
        ("LimitRTTIME", 15),
    ]

    private mutating func readLimits() throws(FileLineDiagnostic) {
        for (key, resource) in SystemdServiceReader.limits {
            guard let (text, line) = try lastValue(key) else { continue }
            let values = text.split(separator: ":", maxSplits: 1).map(SystemdServiceReader.limitValue)
            guard let soft = values.first ?? nil, let hard = values.last ?? nil else {
                throw FileLineDiagnostic(
                    line, "\(key)=\(text) isn't a number", fix: "write a number, SOFT:HARD or infinity")
            }
            program.preparation.limits.append(.init(resource: resource, soft: soft, hard: hard))
        }
        if let (text, line) = try lastValue("UMask") {
            guard let mask = UInt32(text, radix: 8), mask <= 0o777 else {
                throw FileLineDiagnostic(
                    line, "UMask=\(text) isn't an octal number", fix: "use a value such as 0027")
            }
            program.preparation.umask = mask
        }
        if let (text, line) = try lastValue("Nice") {
            guard let nice = Int8(text), (-20...19).contains(nice) else {
                throw FileLineDiagnostic(
                    line, "Nice=\(text) is not valid", fix: "use a number from -20 to 19")
            }
            program.preparation.nice = nice
        }
    }

    private static func limitValue(_ text: Substring) -> UInt64? {
        if text == "infinity" { return .max }
        let units: [Character: UInt64] = ["K": 1 << 10, "M": 1 << 20, "G": 1 << 30, "T": 1 << 40]
        guard let last = text.last, let unit = units[last] else { return UInt64(text) }
        guard let product = UInt64(text.dropLast())?.multipliedReportingOverflow(by: unit) else { return nil }
        return product.overflow ? .max : product.partialValue
    }
}
