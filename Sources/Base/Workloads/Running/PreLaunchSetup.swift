// The setup that a process performs before it executes `mesh-launch`.

import Primitives

package struct PreLaunchSetup: Hashable, Sendable {
    /// A setup command that runs to completion.
    package struct SetupCommand: Hashable, Sendable {
        package var words: [String]
        /// Whether the launch continues if the step fails.
        package var mayFail: Bool
        /// Whether the step runs as the runner's user, regardless of the program's user.
        package var isPrivileged: Bool

        package init(words: [String], mayFail: Bool, isPrivileged: Bool) {
            self.words = words
            self.mayFail = mayFail
            self.isPrivileged = isPrivileged
        }

        package init(removingPIDFile path: String) {
            self.init(words: ["/bin/rm", "-f", path], mayFail: true, isPrivileged: true)
        }
    }

    /// A directory that is created if it is missing, and is owned by the program's user.
    package struct Directory: Hashable, Sendable {
        package var path: String
        package var mode: UInt32

        package init(path: String, mode: UInt32) {
            self.path = path
            self.mode = mode
        }
    }

    /// A resource limit, identified by its number for setrlimit(2). UInt64.max means unlimited.
    package struct Limit: Hashable, Sendable {
        package var resource: UInt32
        package var soft: UInt64
        package var hard: UInt64

        package init(resource: UInt32, soft: UInt64, hard: UInt64) {
            self.resource = resource
            self.soft = soft
            self.hard = hard
        }
    }

    /// The user who owns the directories and runs the steps; empty for the runner's user.
    package var user = ""
    package var directories: [Directory] = []
    package var steps: [SetupCommand] = []
    /// The steps that run after the program has started.
    package var laterSteps: [SetupCommand] = []
    package var limits: [Limit] = []
    package var umask: UInt32?
    package var nice: Int8 = 0

    package init() {}
}

extension PreLaunchSetup {
    var item: CBOR {
        var fields = CBORFields()
        fields[0] = .text(user)
        fields[1] = .array(directories.map { .array([.text($0.path), .unsigned(UInt64($0.mode))]) })
        fields[2] = .array(steps.map(\.item))
        fields[3] = .array(
            limits.map { .array([.unsigned(UInt64($0.resource)), .unsigned($0.soft), .unsigned($0.hard)]) })
        fields[4] = umask.map { .unsigned(UInt64($0)) }
        fields[5] = .unsigned(UInt64(UInt8(bitPattern: nice)))
        if !laterSteps.isEmpty { fields[6] = .array(laterSteps.map(\.item)) }
        return fields.item
    }

    init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(item, of: "preparation")
        user = try fields.text(0, "user")
        for item in try fields.array(1, "folders") {
            let row = try CBORFields(array: item, of: "folder", count: 2)
            directories.append(try Directory(path: row.text(0), mode: row.integer(1)))
        }
        steps = try fields.array(2, "steps").map(SetupCommand.init)
        laterSteps = try fields.optionalArray(6, "later steps").map(SetupCommand.init)
        for item in try fields.array(3, "limits") {
            let row = try CBORFields(array: item, of: "limit", count: 3)
            limits.append(try Limit(resource: row.integer(0), soft: row.unsigned(1), hard: row.unsigned(2)))
        }
        if fields.has(4) { umask = try fields.integer(4, "umask", as: UInt32.self) }
        nice = Int8(bitPattern: try fields.integer(5, "nice", as: UInt8.self))
    }
}

extension PreLaunchSetup.SetupCommand {
    fileprivate var item: CBOR {
        .array([.texts(words), .bool(mayFail), .bool(isPrivileged)])
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        let fields = try CBORFields(array: item, of: "step", count: 3)
        try self.init(words: fields.texts(0), mayFail: fields.bool(1), isPrivileged: fields.bool(2))
        try fields.require(!words.isEmpty)
    }
}

extension PreLaunchSetup {
    /// The path from a systemd unit's `PIDFile=`, if there is one. The stored workload config has no field for this path. So the
    /// path is read from the first setup command, which removes the PID file.
    package var pidFile: String? {
        steps.first?.words.last.flatMap { steps[0] == SetupCommand(removingPIDFile: $0) ? $0 : nil }
    }
}
