// What is done before mesh-launch, in the process that becomes it.

import Primitives

package struct Preparation: Hashable, Sendable {
    /// A program that runs to its end.
    package struct Step: Hashable, Sendable {
        package var words: [String]
        /// Whether the launch goes on where it fails.
        package var mayFail: Bool
        /// Whether it keeps the runner's user, whatever the program's is.
        package var isPrivileged: Bool

        package init(words: [String], mayFail: Bool, isPrivileged: Bool) {
            self.words = words
            self.mayFail = mayFail
            self.isPrivileged = isPrivileged
        }
    }

    /// A folder that is made where it isn't there, and given to the program's user.
    package struct Folder: Hashable, Sendable {
        package var path: String
        package var mode: UInt32

        package init(path: String, mode: UInt32) {
            self.path = path
            self.mode = mode
        }
    }

    /// A resource limit, by its number for setrlimit(2); UInt64.max for none.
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

    /// Whose folders and steps these are; empty for the runner's own user.
    package var user = ""
    package var folders: [Folder] = []
    package var steps: [Step] = []
    /// Run once the program has begun.
    package var laterSteps: [Step] = []
    package var limits: [Limit] = []
    package var umask: UInt32?
    package var nice: Int8 = 0

    package init() {}
}

extension Preparation {
    var item: CBOR {
        var fields = CBORFields()
        fields[0] = .text(user)
        fields[1] = .array(folders.map { .array([.text($0.path), .unsigned(UInt64($0.mode))]) })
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
            guard case .array(let parts) = item, parts.count == 2, case .text(let path) = parts[0],
                case .unsigned(let mode) = parts[1], let mode = UInt32(exactly: mode)
            else { throw .unexpected(field: "folder") }
            folders.append(Folder(path: path, mode: mode))
        }
        for item in try fields.array(2, "steps") { steps.append(try Step(item)) }
        if fields[6] != nil {
            for item in try fields.array(6, "later steps") { laterSteps.append(try Step(item)) }
        }
        for item in try fields.array(3, "limits") {
            guard case .array(let parts) = item, parts.count == 3, case .unsigned(let number) = parts[0],
                case .unsigned(let soft) = parts[1], case .unsigned(let hard) = parts[2],
                let resource = UInt32(exactly: number)
            else { throw .unexpected(field: "limit") }
            limits.append(Limit(resource: resource, soft: soft, hard: hard))
        }
        if fields[4] != nil { umask = try fields.integer(4, "umask", as: UInt32.self) }
        nice = Int8(bitPattern: try fields.integer(5, "nice", as: UInt8.self))
    }
}

extension Preparation.Step {
    fileprivate var item: CBOR {
        .array([.array(words.map { .text($0) }), .bool(mayFail), .bool(isPrivileged)])
    }

    fileprivate init(_ item: CBOR) throws(CBORError) {
        guard case .array(let parts) = item, parts.count == 3, case .array(let words) = parts[0],
            case .bool(let mayFail) = parts[1], case .bool(let isPrivileged) = parts[2]
        else { throw .unexpected(field: "step") }
        let texts = words.compactMap { word -> String? in
            if case .text(let text) = word { text } else { nil }
        }
        guard texts.count == words.count, !texts.isEmpty else { throw .unexpected(field: "step") }
        self.init(words: texts, mayFail: mayFail, isPrivileged: isPrivileged)
    }
}
