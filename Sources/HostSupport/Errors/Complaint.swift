/// Why a verb failed: what, with which value, and what to do.
package struct Complaint: Error, Equatable {
    package let what: String
    package let fix: String
    package let exitCode: Int32

    package init(_ what: String, fix: String, exitCode: Int32 = 1) {
        self.what = what
        self.fix = fix
        self.exitCode = exitCode
    }

    package init(_ error: any Error) { self = error as? Complaint ?? Complaint("\(error)", fix: "try again") }
}

extension Complaint: CustomStringConvertible {
    package var description: String { Table.visible("\(what); \(fix)") }
}
