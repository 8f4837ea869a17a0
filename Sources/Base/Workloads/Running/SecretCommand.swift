/// A program that prints a secret. It runs where `mesh apply` is typed.
package struct SecretCommand: Hashable, Sendable {
    package let words: [String]
    /// The command's working directory.
    package let directory: String
    /// The secret or the file, for messages.
    package let subject: String

    package init(_ words: [String], in directory: String, for subject: String) {
        self.words = words
        self.directory = directory
        self.subject = subject
    }
}
