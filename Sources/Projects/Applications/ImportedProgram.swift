// A program read from another tool's file, such as a systemd unit or Procfile, described in mesh's terms. The parsers do no I/O
// themselves, and receive `ImportHostEnvironment` instead.

import Identity
import Primitives
import Workloads

package struct ImportedProgram: Hashable, Sendable {
    /// The program's name in the source file.
    package var name: String
    package var command: [String]
    package var environment: [String] = []
    /// The working directory, or nil for the directory of the source file.
    package var directory: String?
    /// The Unix user to run as. May be nil even if the file specifies a user, for example because only root can switch users.
    package var user: String?
    package var restart = WorkloadSpec.RestartPolicy.always
    package var timeout = Limits.endingDuration
    package var preparation = PreLaunchSetup()
    /// The mesh config settings (keys and values) for the program: any from the source file, in order, followed by those that the
    /// parser adds.
    package var settings: [MeshConfigSetting] = []
    /// Notes about the lines that mesh can't apply as written.
    package var notes: [FileLineDiagnostic] = []

    package init(name: String, command: [String]) {
        self.name = name
        self.command = command
    }

    package struct MeshConfigSetting: Hashable, Sendable {
        package let key: String
        package let value: String
        package let line: Int

        package init(key: String, value: String, line: Int) {
            self.key = key
            self.value = value
            self.line = line
        }

        /// Returns default settings that let programs reach each other as they could on a shared host. Omits the keys that
        /// `others` sets.
        static func settingsAllowingAllCallers(unlessSetIn others: [MeshConfigSetting]) -> [MeshConfigSetting]
        {
            [("serves", "any"), ("accepts", "*")].filter { setting in !others.contains { $0.key == setting.0 }
            }
            .map { MeshConfigSetting(key: $0.0, value: $0.1, line: 1) }
        }
    }
}

/// An error or remark about one line of a file.
package struct FileLineDiagnostic: Error, Hashable, Sendable {
    /// The file's path, or nil for the file that the user specified.
    package let file: String?
    /// The line number, starting at 1.
    package let line: Int
    package let error: ConfigurationError

    package init(_ line: Int, _ what: String, fix: String) {
        self.init(line, ConfigurationError(what, fix: fix))
    }

    package init(_ line: Int, _ error: ConfigurationError, file: String? = nil) {
        self.file = file
        self.line = line
        self.error = error
    }
}

/// The information about the host that the file parsers need.
package struct ImportHostEnvironment {
    package var hostName: String
    package var userName: String
    package var userID: UInt32
    package var home: String
    /// Returns the contents of a text file, converted to UTF-8 if possible, or nil if it can't be read.
    package var read: (String) -> [UInt8]?
    /// Lists a directory.
    package var list: (String) -> [String]

    package init(
        hostName: String, userName: String, userID: UInt32, home: String,
        read: @escaping (String) -> [UInt8]?, list: @escaping (String) -> [String]
    ) {
        self.hostName = hostName
        self.userName = userName
        self.userID = userID
        self.home = home
        self.read = read
        self.list = list
    }
}

extension ImportHostEnvironment {
    /// Looks up a user's group id and home directory in /etc/passwd.
    func passwdEntry(forUser name: String) -> (group: String, home: String)? {
        guard let file = read("/etc/passwd") else { return nil }
        for line in file.split(separator: UInt8(ascii: "\n")) {
            let fields = line.split(separator: UInt8(ascii: ":"), omittingEmptySubsequences: false)
            guard fields.count > 5, fields[0].elementsEqual(name.utf8) else { continue }
            return (String(decoding: fields[3], as: UTF8.self), String(decoding: fields[5], as: UTF8.self))
        }
        return nil
    }
}

package enum ProgramName {
    /// Converts `name` to a valid workload name, so that `redis-server@a_b` becomes `redis-server-a-b`.
    package static func sanitized(_ name: String) -> String {
        let mapped = name.lowercased().utf8.map { byte -> UInt8 in
            let isPlain =
                (UInt8(ascii: "a")...UInt8(ascii: "z")).contains(byte)
                || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains(byte)
            return isPlain ? byte : UInt8(ascii: "-")
        }
        var label = Array(mapped.drop { $0 == UInt8(ascii: "-") }.prefix(Limits.nameBytesMaximum))
        while label.last == UInt8(ascii: "-") { label.removeLast() }
        return label.isEmpty ? "workload" : String(decoding: label, as: UTF8.self)
    }
}
