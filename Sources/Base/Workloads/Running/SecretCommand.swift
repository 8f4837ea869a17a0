/// A program that prints a secret. It runs on the machine where `mesh apply` is invoked.
package struct SecretCommand: Hashable, Sendable {
    package let words: [String]
    /// The command's working directory.
    package let directory: String
    /// The name of the secret or file that the command is for, used in messages.
    package let subject: String

    package init(_ words: [String], in directory: String, for subject: String) {
        self.words = words
        self.directory = directory
        self.subject = subject
    }
}
