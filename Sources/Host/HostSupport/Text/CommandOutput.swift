/// A command's output and exit code.
package struct CommandOutput: Equatable {
    /// The text for standard output, including its final newline.
    package var text: String
    package var exitCode: Int32
    /// The text for standard error.
    package var warning: String

    package init(text: String, exitCode: Int32 = 0, warning: String = "") {
        self.text = text
        self.exitCode = exitCode
        self.warning = warning
    }
}
