import Workloads

/// A single error in a config file.
package struct ConfigurationProblem: Error, Hashable, Sendable {
    /// The file with the problem; nil to use the `file` of the enclosing `ConfigurationFailure`.
    package let file: String?
    /// The line number, starting at 1.
    package let line: Int
    package let error: ConfigurationError

    package init(file: String? = nil, line: Int, _ error: ConfigurationError) {
        self.file = file
        self.line = line
        self.error = error
    }

    package init(line: Int, _ what: String, fix: String) {
        self.init(line: line, ConfigurationError(what, fix: fix))
    }
}

/// The errors found in a config file, printed one per line as `FILE:LINE: problem; fix`.
package struct ConfigurationFailure: Error, Sendable, CustomStringConvertible {
    package let file: String
    package let problems: [ConfigurationProblem]

    package init(file: String, problems: [ConfigurationProblem]) {
        self.file = file
        self.problems = problems
    }

    package var description: String {
        problems.map { Table.sanitized("\($0.file ?? file):\($0.line): \($0.error)") }.joined(separator: "\n")
    }
}
