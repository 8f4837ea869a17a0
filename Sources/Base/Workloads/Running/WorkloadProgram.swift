// An entry of `programs`: its command, its image, and the programs that it waits for. Performs no I/O.

import Identity
import Primitives

package struct WorkloadProgram: Hashable, Sendable {
    /// A dependency on another program of the workload, which must first have started, or have exited with code 0.
    package struct ProgramDependency: Hashable, Sendable {
        package var name: String
        package var isCompleted: Bool

        package init(name: String, isCompleted: Bool) {
            self.name = name
            self.isCompleted = isCompleted
        }
    }

    package var name: String
    /// The command and its arguments; empty for the image's default command.
    package var command: [String]
    /// Environment variables in addition to the workload's, each as `NAME=value`.
    package var environment: [String] = []
    /// The working directory, relative to the workload's; nil to use the workload's. A program with its own image doesn't use the
    /// workload's working directory.
    package var directory: String?
    package var restart = WorkloadSpec.RestartPolicy.always
    /// The program's own image settings. Without an image name, it uses the workload's files.
    @Boxed package var image = ImageSettings()
    /// The user that the program runs as, in the program's own image.
    package var user = WorkloadConfiguration.User.automatic
    package var needs: [ProgramDependency] = []
    /// Whether the program only supports the workload's other programs, and stops when those programs exit.
    package var isHelper = false
    /// The program's health check. If it fails and its `restarts` is true, only this program is restarted.
    package var health: HealthCheck?
    /// The program's readiness check. Callers can't reach the workload until this check passes, unless the workload sets `ready`
    /// itself.
    package var readiness: HealthCheck?

    package init(name: String, command: [String]) {
        self.name = name
        self.command = command
    }

    package var hasImage: Bool { !image.name.isEmpty }
}

extension WorkloadConfiguration {
    /// Returns the configuration with `program` as its only program, and that program's image as the workload's.
    package func singleProgramConfiguration(for program: WorkloadProgram) -> WorkloadConfiguration {
        var own = self
        own.image = program.image
        own.image.environment = image.environment + program.environment
        own.image.directory = program.directory ?? ""
        own.image.hostName = image.hostName
        own.command = program.command
        own.user = program.user
        own.programs = []
        own.ends = "all"
        return own
    }

    /// The first program, if the workload has no image and every program has one; otherwise nil. That program's image provides
    /// the workload's files.
    package var primaryProgram: WorkloadProgram? {
        image.name.isEmpty && programs.allSatisfy(\.hasImage) ? programs.first : nil
    }

    /// The images of the workload and of its programs.
    package var images: [ImageSettings] { ([image] + programs.map(\.image)).filter { !$0.name.isEmpty } }
}

// MARK: - Encoding

extension WorkloadProgram {
    var item: CBOR {
        var parts: [CBOR] = [
            .text(name), .texts(command), .texts(environment),
            directory.map { .text($0) } ?? .null, .text(restart.rawValue),
        ]
        // Write the following fields only if the program uses them, because earlier versions don't know them.
        let isChecked = health != nil || readiness != nil
        if hasImage || !needs.isEmpty || isHelper || isChecked {
            parts += [
                image.item, .text(user.spelling), .texts(needs.map(\.spelling)), .bool(isHelper),
            ]
        }
        if isChecked { parts += [health?.item ?? .null, readiness?.item ?? .null] }
        return .array(parts)
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "programs")
        try self.init(name: fields.text(0), command: fields.texts(1))
        environment = try fields.texts(2)
        directory = fields[3]?.asText
        restart = try fields.enumCase(4)
        if fields.has(8) {
            image = try ImageSettings(fields.item(5))
            user = WorkloadConfiguration.User(spelling: try fields.text(6))
            needs = try fields.texts(7, as: ProgramDependency.init(parsing:))
            isHelper = try fields.bool(8)
        }
        if fields.has(10) {
            health = try fields.optionalValue(9, as: HealthCheck.init)
            readiness = try fields.optionalValue(10, as: HealthCheck.init)
        }
        try fields.require(!command.isEmpty || hasImage)
    }
}

// MARK: - Parsing and printing

extension WorkloadProgram.ProgramDependency {
    /// Parses `proxy` or `migrate:completed`.
    package init(parsing text: String) throws(ConfigurationError) {
        let parts = text.split(separator: ":", omittingEmptySubsequences: false).map(String.init)
        guard parts.count == 1 || parts.count == 2 && ["started", "completed"].contains(parts[1]) else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid program dependency", fix: "write NAME, or NAME:completed")
        }
        self.init(
            name: try ConfigurationGrammar.validateProgramName(parts[0]),
            isCompleted: parts.last == "completed")
    }

    var spelling: String { isCompleted ? name + ":completed" : name }
}

extension WorkloadProgram {
    /// The workload's image-related config keys that can also be set for a single program.
    package static let imageKeys = [
        "image", "entrypoint", "user", "volumes", "devices", "capabilities", "read-only", "stop-signal",
    ]

    /// The program as written in a config file.
    var value: ConfigurationValue {
        var fields: [(name: String, value: ConfigurationValue)] = []
        if !command.isEmpty { fields.append(("command", .list(command.map { .text($0) }))) }
        if !environment.isEmpty { fields.append(("environment", .list(environment.map { .text($0) }))) }
        if let directory { fields.append(("folder", .text(directory))) }
        fields.append(("restart", .text(restart.rawValue)))
        if hasImage, let place = try? WorkloadName(namespace: "default", name: "program") {
            let none = WorkloadConfiguration(workload: place)
            var own = none
            own.image = image
            own.user = user
            for name in WorkloadProgram.imageKeys {
                guard let key = ConfigurationKey.named(name), key.differs(none, own) else { continue }
                fields.append((name, key.value(own)))
            }
        }
        if !needs.isEmpty { fields.append(("needs", .list(needs.map { .text($0.spelling) }))) }
        if isHelper { fields.append(("helper", .text("true"))) }
        if let health { fields.append(("health", health.value)) }
        if let readiness { fields.append(("ready", readiness.value)) }
        return .fields([(name, .fields(fields))])
    }
}

extension ConfigurationGrammar {
    /// Parses a program in the form of a Procfile line: `worker: python3 worker.py`. A command with shell syntax runs in a shell.
    static func parseProgram(_ text: String) throws(ConfigurationError) -> WorkloadProgram {
        guard let colon = text.firstIndex(of: ":") else {
            throw ConfigurationError("\"\(text)\" has no program name", fix: "write NAME: COMMAND")
        }
        let command = commandArguments(from: String(text[text.index(after: colon)...]))
        guard !command.isEmpty else {
            throw ConfigurationError("\"\(text)\" has no command", fix: "write NAME: COMMAND")
        }
        return WorkloadProgram(name: try validateProgramName(String(text[..<colon])), command: command)
    }

    package static func validateProgramName(_ text: String) throws(ConfigurationError) -> String {
        let isLabel =
            !text.isEmpty && text.utf8.count <= Limits.nameBytesMaximum
            && text.utf8.allSatisfy {
                (UInt8(ascii: "a")...UInt8(ascii: "z")).contains($0)
                    || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) || $0 == UInt8(ascii: "-")
            }
        guard isLabel, !["all", "any"].contains(text) else {
            throw ConfigurationError(
                "\"\(text)\" is not a valid program name",
                fix: "use 1 to 63 characters from a-z, 0-9 and -; all and any are reserved")
        }
        return text
    }

    package static func commandArguments(from text: String) -> [String] {
        let isPlain = !text.contains { "$&|;<>()*?[]~\"'`\\{}#!=\t\n".contains($0) }
        let words = text.split(separator: " ").map(String.init)
        return isPlain ? words : ["/bin/sh", "-c", text]
    }
}
