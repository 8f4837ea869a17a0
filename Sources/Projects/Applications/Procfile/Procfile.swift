// Parses a Procfile, which has one process type and its shell command per line: `web: gunicorn app:app --bind 0.0.0.0:$PORT`.

import Primitives

package enum Procfile {
    /// Returns whether the file's name marks it as a Procfile, including names such as `Procfile.dev`. The content isn't enough,
    /// because many other files have lines of this form.
    package static func hasProcfileName(_ path: String) -> Bool {
        let name = (path.split(separator: "/").last ?? "").lowercased()
        return name.contains("procfile") && !name.hasSuffix(".yaml") && !name.hasSuffix(".yml")
    }

    /// Returns whether every line, apart from blank lines and comments, has the form `NAME: COMMAND`.
    package static func looksLikeProcfile(_ text: String) -> Bool {
        let lines = text.lines.filter { !isBlankOrComment($0) }
        guard !lines.isEmpty else { return false }
        return lines.allSatisfy { parseProcessLine($0) != nil }
    }

    /// Returns a program for each process type.
    ///
    /// - Parameter variables: the variables of the directory's `.env`, each as `NAME=value`.
    package static func parsePrograms(_ text: String, variables: [String]) throws(FileLineDiagnostic)
        -> [ImportedProgram]
    {
        var programs: [ImportedProgram] = []
        for (index, line) in text.lines.enumerated() where !isBlankOrComment(line) {
            guard let (name, command) = parseProcessLine(line) else {
                throw FileLineDiagnostic(
                    index + 1, "\"\(line.prefix(80))\" is not a valid process definition",
                    fix: "write NAME: COMMAND")
            }
            var program = ImportedProgram(name: String(name), command: commandArguments(String(command)))
            // Assign ports as foreman does, starting at 5000 with a hundred for each process type.
            let port = "\(5000 + 100 * programs.count)"
            program.environment = ["PORT=\(port)"] + variables
            let own = variables.last { $0.hasPrefix("PORT=") }.map { String($0.dropFirst(5)) } ?? port
            program.settings = ImportedProgram.MeshConfigSetting.settingsAllowingAllCallers(unlessSetIn: [])
            if name == "web", UInt16(own) != nil {
                program.settings.append(
                    .init(key: "publish", value: "127.0.0.1:\(own):\(own)", line: index + 1))
            }
            programs.append(program)
        }
        // Allow each process type to call the others, as it could when they shared a host.
        for index in programs.indices {
            for other in programs where other.name != programs[index].name {
                programs[index].settings.append(
                    .init(key: "calls", value: ProgramName.sanitized(other.name), line: index + 1))
            }
        }
        guard !programs.isEmpty else {
            throw FileLineDiagnostic(1, "the Procfile defines no processes", fix: "write NAME: COMMAND")
        }
        return programs
    }

    private static func isBlankOrComment(_ line: Substring) -> Bool {
        let text = line.drop { $0 == " " || $0 == "\t" || $0 == "\r" }
        return text.isEmpty || text.hasPrefix("#")
    }

    private static func parseProcessLine(_ line: Substring) -> (name: Substring, command: Substring)? {
        guard let colon = line.firstIndex(of: ":") else { return nil }
        let name = line[..<colon]
        let isName = name.utf8.allSatisfy {
            (UInt8(ascii: "a")...UInt8(ascii: "z")).contains($0 | 32)
                || (UInt8(ascii: "0")...UInt8(ascii: "9")).contains($0) || "-_".utf8.contains($0)
        }
        var command = line[line.index(after: colon)...].drop { $0 == " " || $0 == "\t" }
        while let last = command.last, last.isWhitespace { command.removeLast() }
        return name.isEmpty || !isName || command.isEmpty ? nil : (name, command)
    }

    /// Returns the arguments for a command. A command without shell syntax runs without a shell, so that the workload's
    /// certificate names the actual program.
    private static func commandArguments(_ command: String) -> [String] {
        let first = command.prefix { $0 != " " }
        let isPlain = !command.contains { "$&|;<>()*?[]~\"'`\\{}#!\t".contains($0) } && !first.contains("=")
        return isPlain
            ? command.split(separator: " ").map(String.init) : ["/bin/sh", "-c", command]
    }
}

/// Parses the `.env` next to a Procfile as foreman does: one `NAME=value` per line, optionally quoted. `$` isn't expanded.
package enum ProcfileEnvFile {
    package static func parseVariables(_ text: String) -> [String] {
        var variables: [String] = []
        var lines = text.lines[...]
        while let line = lines.popFirst() {
            var rest = line.drop { $0 == " " || $0 == "\t" }
            if rest.hasPrefix("export ") { rest = rest.dropFirst("export ".count) }
            guard !rest.hasPrefix("#"), !rest.hasPrefix(";"), let equals = rest.firstIndex(of: "=") else {
                continue
            }
            let name = rest[..<equals].filter { !$0.isWhitespace }
            var value = rest[rest.index(after: equals)...].drop { $0 == " " || $0 == "\t" }
            // Continue an unclosed quote on the following lines, as needed for multi-line keys and certificates.
            if let quote = value.first, quote == "\"" || quote == "'", !value.dropFirst().contains(quote),
                let end = lines.firstIndex(where: { $0.contains(quote) }),
                lines[end].last(where: { !$0.isWhitespace }) == quote,
                lines[end].count(where: { $0 == quote }) == 1
            {
                value = ([value] + lines[...end]).joined(separator: "\n")[...]
                lines = lines[(end + 1)...]
            }
            while let last = value.last, last.isWhitespace { value.removeLast() }
            value = strippingComment(value)
            if let quote = value.first, quote == "\"" || quote == "'", value.count > 1, value.last == quote {
                value = value.dropFirst().dropLast()
                if quote == "\"" { value = unescaped(value)[...] }
            }
            if !name.isEmpty { variables.append("\(name)=\(value)") }
        }
        return variables
    }

    /// Removes a comment after a quoted value, so that `"x"  # note` becomes `"x"`.
    private static func strippingComment(_ value: Substring) -> Substring {
        guard let quote = value.first, quote == "\"" || quote == "'" else { return value }
        var isEscaped = false
        for index in value.indices.dropFirst() {
            if value[index] == quote, !isEscaped {
                let rest = value[value.index(after: index)...]
                let note = rest.drop { $0 == " " || $0 == "\t" }
                return note.hasPrefix("#") && note.count < rest.count ? value[...index] : value
            }
            isEscaped = value[index] == "\\" && !isEscaped && quote == "\""
        }
        return value
    }

    private static func unescaped(_ text: Substring) -> String {
        var out = ""
        var isEscaped = false
        for character in text {
            if isEscaped {
                out +=
                    character == "n" ? "\n" : "\"\\$`".contains(character) ? "\(character)" : "\\\(character)"
                isEscaped = false
            } else if character == "\\" {
                isEscaped = true
            } else {
                out.append(character)
            }
        }
        return out + (isEscaped ? "\\" : "")
    }
}
