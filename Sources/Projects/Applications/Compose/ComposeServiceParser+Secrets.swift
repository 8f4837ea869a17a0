// Determines the source of a secret or config: a file, a SOPS-encrypted file, a command, a variable, or inline text.

import Workloads

extension ComposeServiceParser {
    /// - Parameter isSecret: whether the entry is a secret. A config's file is decrypted only if its `x-mesh` sets `decrypt`.
    func contentSource(of entry: ComposeValue.Entry, isSecret: Bool) throws(FileLineDiagnostic)
        -> ComposeWorkload.SecretOrConfigFile.Content
    {
        let own = entry.value["x-mesh"]
        if let own,
            own.entries.isEmpty || own.entries.contains(where: { !["command", "decrypt"].contains($0.key) })
        {
            throw own.errorAtLocation(
                "x-mesh of \(entry.key) accepts only the keys command and decrypt",
                fix: "write x-mesh: {command: pass show \(entry.key)}")
        }
        if let command = own?["command"] {
            let words = try ComposeServiceParser.parseSecretCommand(command)
            return .output(SecretCommand(words, in: command.source.directory, for: entry.key))
        }
        guard let file = entry.value["file"] else { return .text(try secretOrConfigContent(of: entry)) }
        let path = file.source.absolutePath(try file.requireString("file"), home: readerContext.home)
        guard try own?["decrypt"]?.requireBoolean("decrypt") ?? isSecret,
            let command = readerContext.decryption(path)
        else { return .copy(path) }
        return .output(command)
    }

    /// Parses the command that prints a secret. mesh runs the command without a shell, so that shell syntax in a variable's value
    /// isn't interpreted.
    private static func parseSecretCommand(_ value: ComposeValue) throws(FileLineDiagnostic) -> [String] {
        let words: [String]
        if let text = value.text {
            guard let split = ComposeCommandSplitter(text) else {
                throw value.errorAtLocation("unterminated quote in the command", fix: "add the closing quote")
            }
            if let letter = split.firstOperator {
                throw value.errorAtLocation(
                    "the command contains \(letter), but isn't run by a shell", fix: "write [sh, -c, \"…\"]")
            }
            words = split.words
        } else {
            words = try value.requireStrings("command")
        }
        guard words.first?.isEmpty == false else {
            throw value.errorAtLocation(
                "the command is empty", fix: "specify a program that prints the secret")
        }
        return words
    }
}
