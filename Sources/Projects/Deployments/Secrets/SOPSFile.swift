// A file encrypted with SOPS, recognized by its content. The `sops` program decrypts it with the current user's keys.

import Applications
import HostSupport
import Primitives
import Workloads

package struct SOPSFile {
    enum Format: String {
        case dotenv, yaml, json, ini, binary
    }

    let path: String
    let format: Format

    /// Returns nil if the bytes aren't a SOPS-encrypted file.
    init?(_ bytes: [UInt8], at path: String) {
        let mark = "ENC[AES256_GCM,"
        guard bytes.contains(mark.utf8) else { return nil }
        let lines = String(decoding: bytes, as: UTF8.self).lines
        func hasLine(_ start: String) -> Bool { lines.contains { $0.drop { $0 == " " }.hasPrefix(start) } }
        if case .object(let members)? = JSON(parsing: bytes) {
            guard JSON.object(members)["sops"]["mac"].text?.hasPrefix(mark) == true else { return nil }
            // SOPS wraps a file of unknown format in a JSON object with only the keys `data` and `sops`.
            format = members.map(\.key) == ["data", "sops"] && !path.hasSuffix(".json") ? .binary : .json
        } else if lines.contains(where: { $0.hasPrefix("sops_mac=" + mark) }) {
            format = .dotenv
        } else if lines.contains("sops:"), hasLine("mac: " + mark) {
            format = .yaml
        } else if lines.contains("[sops]"), hasLine("mac ") {
            format = .ini
        } else {
            return nil
        }
        self.path = path
    }

    func decryptionCommand(to output: Format? = nil) -> SecretCommand {
        let types = ["--input-type", format.rawValue, "--output-type", (output ?? format).rawValue]
        // Run in the current directory, because the path of a decryption key may be relative.
        return SecretCommand(
            ["sops", "--decrypt"] + types + [path], in: ".", for: path)
    }

    /// Returns the command that decrypts a secret's file, or nil if the file is unreadable, too large or not SOPS-encrypted. A
    /// pipe is never read for this check.
    static func decryptionCommand(of path: String) -> SecretCommand? {
        guard (FileStatus(path)?.size ?? 0) > 0 else { return nil }
        return (try? FileContent.read(path, atMost: 2 * SecretCommandExecutor.bytesMaximum))
            .flatMap { SOPSFile($0, at: path) }?.decryptionCommand()
    }

    /// Returns a file's bytes, decrypted if the file is SOPS-encrypted.
    package static func decryptIfNeeded(_ bytes: [UInt8], at path: String) throws(CommandError) -> [UInt8] {
        guard let file = SOPSFile(bytes, at: path) else { return bytes }
        let plain = try SecretCommandExecutor.output(of: file.decryptionCommand())
        let open = Set(String(decoding: bytes, as: UTF8.self).lines.map { $0.drop { $0 == " " } })
        for line in String(decoding: plain, as: UTF8.self).lines.map({ $0.drop { $0 == " " } })
        where !open.contains(line) {
            SecretCommandExecutor.registerForMasking(valueIn: line)
        }
        return plain
    }

    /// Decrypts an env file with the semantics of `sops exec-env`: quotes, `$` and `#` are literal characters, and `\n` is a newline.
    private func decryptEnvFileLikeSOPSExecEnv() throws(CommandError) -> [UInt8] {
        var text = ""
        var changed: [String] = []
        for line in String(decoding: try SecretCommandExecutor.output(of: decryptionCommand()), as: UTF8.self)
            .split(
                separator: "\n")
        {
            guard !line.hasPrefix("#"), let end = line.firstIndex(of: "=") else { continue }
            let name = String(line[..<end])
            let value = String(line[line.index(after: end)...].replacing("\\n", with: "\n"))
            SecretCommandExecutor.registerForMasking(value)
            text += DotEnv.assignmentLine(name, value)
            if (try? DotEnv.parse(String(line), outer: { _ in nil }))?.map(\.value) != [value] {
                changed.append(name)
            }
        }
        if !changed.isEmpty {
            UserNotices.send(
                Table.sanitized(
                    "note: \(path): the values of \(changed.joined(separator: ", ")) are used literally, "
                        + "as in sops exec-env;"
                        + " release 0.2.0 read their quotes, $ and # as compose does") + "\n")
        }
        return Array(text.utf8)
    }

    /// Returns an env file's bytes, decrypted if the file is SOPS-encrypted. An encrypted YAML or JSON mapping is converted to
    /// env file syntax.
    static func decryptEnvFile(_ bytes: [UInt8], at path: String) throws(CommandError) -> [UInt8] {
        let file = SOPSFile(bytes, at: path)
        if let file, file.format == .dotenv { return try file.decryptEnvFileLikeSOPSExecEnv() }
        guard let file, [.yaml, .json].contains(file.format) else {
            return try decryptIfNeeded(bytes, at: path)
        }
        let wrong = CommandError(
            "\(path) isn't a mapping of names to strings", fix: "write NAME: value", exitCode: 2)
        guard
            case .object(let members)? = JSON(
                parsing: try SecretCommandExecutor.output(of: file.decryptionCommand(to: .json)))
        else { throw wrong }
        var text = ""
        for member in members {
            let value: String
            switch member.value {
            case .list, .object: throw wrong
            case .null: value = ""
            case .text, .bool, .number: value = member.value.text ?? member.value.description
            }
            SecretCommandExecutor.registerForMasking(value)
            text += DotEnv.assignmentLine(member.key, value)
        }
        return Array(text.utf8)
    }
}
