/// A command's failure: a description of the problem, advice for the user, and the exit code.
package struct CommandError: Error, Equatable {
    package let what: String
    /// The advice to the user; empty if there is none.
    package let fix: String
    package let exitCode: Int32

    package init(_ what: String, fix: String, exitCode: Int32 = 1) {
        self.what = what
        self.fix = fix
        self.exitCode = exitCode
    }

    package init(_ error: any Error) {
        self = error as? CommandError ?? CommandError("\(error)", fix: "")
    }
}

extension CommandError: CustomStringConvertible {
    package var description: String { Table.sanitized(fix.isEmpty ? what : "\(what); \(fix)") }
}
