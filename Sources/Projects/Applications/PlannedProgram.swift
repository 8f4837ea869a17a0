// A program from another tool's file, in the terms of a spec. Pure: readers get the host's facts as an argument.

import Identity
import Primitives
import Workloads

package struct PlannedProgram: Hashable, Sendable {
    /// As the file calls it.
    package var name: String
    package var command: [String]
    package var environment: [String] = []
    /// Nil for the file's own directory.
    package var directory: String?
    /// A Unix user, where one is named.
    package var user: String?
    package var restart = WorkloadSpec.Restart.always
    package var timeout = Limits.endingDuration
    package var preparation = Preparation()
    /// Keys of mesh's own config with their values, in the order in which they stand.
    package var settings: [Setting] = []
    /// Notes on the lines that can't be followed as written.
    package var notes: [FileNote] = []

    package init(name: String, command: [String]) {
        self.name = name
        self.command = command
    }

    package struct Setting: Hashable, Sendable {
        package let key: String
        package let value: String
        package let line: Int

        package init(key: String, value: String, line: Int) {
            self.key = key
            self.value = value
            self.line = line
        }

        /// The default settings: programs that shared a host go on reaching each other.
        static func open(beside others: [Setting]) -> [Setting] {
            [("serves", "any"), ("accepts", "*")].filter { setting in !others.contains { $0.key == setting.0 }
            }
            .map { Setting(key: $0.0, value: $0.1, line: 1) }
        }
    }
}

/// Something to know about one line of a file.
package struct FileNote: Error, Hashable, Sendable {
    /// Nil for the file that was named.
    package let file: String?
    /// From 1.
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

/// The facts about the host that readers need.
package struct HostFacts {
    package var hostName: String
    package var userName: String
    package var userID: UInt32
    package var home: String
    /// The content of a file, a text in UTF-8; nil where it can't be read.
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

extension HostFacts {
    /// By /etc/passwd.
    func account(_ name: String) -> (group: String, home: String)? {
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
    /// Makes a valid workload name: `redis-server@a_b` is `redis-server-a-b`.
    package static func label(_ name: String) -> String {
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
