// A file that SOPS has encrypted, known by its content. The program `sops` decrypts it, with the keys that its user has.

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

    /// Nil for any other file.
    init?(_ bytes: [UInt8], at path: String) {
        let mark = "ENC[AES256_GCM,"
        guard bytes.contains(mark.utf8) else { return nil }
        let lines = String(decoding: bytes, as: UTF8.self).lines
        func has(_ start: String) -> Bool { lines.contains { $0.drop { $0 == " " }.hasPrefix(start) } }
        if case .object(let members)? = JSON(parsing: bytes) {
            guard JSON.object(members)["sops"]["mac"].text?.hasPrefix(mark) == true else { return nil }
            // SOPS wraps a file whose format it doesn't know.
            format = members.map(\.key) == ["data", "sops"] && !path.hasSuffix(".json") ? .binary : .json
        } else if lines.contains(where: { $0.hasPrefix("sops_mac=" + mark) }) {
            format = .dotenv
        } else if lines.contains("sops:"), has("mac: " + mark) {
            format = .yaml
        } else if lines.contains("[sops]"), has("mac ") {
            format = .ini
        } else {
            return nil
        }
        self.path = path
    }

    func decryption(to output: Format? = nil) -> SecretCommand {
        let types = ["--input-type", format.rawValue, "--output-type", (output ?? format).rawValue]
        // The path of a key may be relative.
        return SecretCommand(
            ["sops", "--decrypt"] + types + [path], in: ".", for: path)
    }

    /// The command for a secret's file; nil where it is no file of SOPS. A pipe isn't read for that.
    static func decryption(of path: String) -> SecretCommand? {
        guard (FileStatus(path)?.size ?? 0) > 0 else { return nil }
        return (try? FileContent.read(path, atMost: 2 * SecretSources.bytesMaximum))
            .flatMap { SOPSFile($0, at: path) }?.decryption()
    }

    /// A file's bytes, decrypted where SOPS has encrypted them.
    package static func plain(_ bytes: [UInt8], at path: String) throws(CommandError) -> [UInt8] {
        guard let file = SOPSFile(bytes, at: path) else { return bytes }
        let plain = try SecretSources.output(of: file.decryption())
        let open = Set(String(decoding: bytes, as: UTF8.self).lines.map { $0.drop { $0 == " " } })
        for line in String(decoding: plain, as: UTF8.self).lines.map({ $0.drop { $0 == " " } })
        where !open.contains(line) {
            SecretSources.hide(valueIn: line)
        }
        return plain
    }

    /// The values as `sops exec-env` gives them: quotes, `$` and `#` are plain letters, and `\n` ends a line.
    private func literalVariables() throws(CommandError) -> [UInt8] {
        var text = ""
        var changed: [String] = []
        for line in String(decoding: try SecretSources.output(of: decryption()), as: UTF8.self).split(
            separator: "\n")
        {
            guard !line.hasPrefix("#"), let end = line.firstIndex(of: "=") else { continue }
            let name = String(line[..<end])
            let value = String(line[line.index(after: end)...].replacing("\\n", with: "\n"))
            SecretSources.hide(value)
            text += DotEnv.line(name, value)
            if (try? DotEnv.read(String(line), outer: { _ in nil }))?.map(\.value) != [value] {
                changed.append(name)
            }
        }
        if !changed.isEmpty {
            Notices.send(
                Table.visible(
                    "note: \(path): the values of \(changed.joined(separator: ", ")) are used literally, "
                        + "as in sops exec-env;"
                        + " release 0.2.0 read their quotes, $ and # as compose does") + "\n")
        }
        return Array(text.utf8)
    }

    /// The same for a file of variables, which may be a mapping in YAML or JSON, too.
    static func variables(_ bytes: [UInt8], at path: String) throws(CommandError) -> [UInt8] {
        let file = SOPSFile(bytes, at: path)
        if let file, file.format == .dotenv { return try file.literalVariables() }
        guard let file, [.yaml, .json].contains(file.format) else {
            return try plain(bytes, at: path)
        }
        let wrong = CommandError(
            "\(path) isn't a mapping of names to strings", fix: "write NAME: value", exitCode: 2)
        guard
            case .object(let members)? = JSON(
                parsing: try SecretSources.output(of: file.decryption(to: .json)))
        else { throw wrong }
        var text = ""
        for member in members {
            let value: String
            switch member.value {
            case .list, .object: throw wrong
            case .null: value = ""
            case .text, .bool, .number: value = member.value.text ?? member.value.description
            }
            SecretSources.hide(value)
            text += DotEnv.line(member.key, value)
        }
        return Array(text.utf8)
    }
}
