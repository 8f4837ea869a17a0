// Parses the parts of a Dockerfile that mesh needs before it runs buildah, mainly its base images.

package struct Dockerfile {
    /// The images that `FROM` and `COPY --from` refer to, both as written and with variables substituted.
    package private(set) var images: [(written: String, name: String)] = []
    /// The line of the first here-document (`RUN <<EOF`), which requires buildah 1.33 or later.
    package private(set) var hereDocumentLine: Int?
    /// The Dockerfile's text, with `--link` removed from the first line of each `COPY` or `ADD`. That flag only improves Docker's
    /// caching, and buildah rejects it.
    package private(set) var text = ""
    /// The build stages. `base` is the external image that a stage ultimately derives from.
    private var stages: [(name: String, base: String, setsHealth: Bool)] = []
    private var variables: [String: String] = [:]

    /// - Parameter arguments: the build arguments, which override the defaults of `ARG`.
    package init(_ bytes: [UInt8], arguments: [String: String]) {
        var instruction = [String]()
        var first = 1
        let body = bytes.starts(with: [0xEF, 0xBB, 0xBF]) ? bytes.dropFirst(3) : bytes[...]
        for (index, piece) in body.split(separator: 10, omittingEmptySubsequences: false).enumerated() {
            var line = String(decoding: piece.last == 13 ? piece.dropLast() : piece, as: UTF8.self)
            var words = line.split(whereSeparator: \.isWhitespace).map(String.init)
            defer { text += line + "\n" }
            guard let word = words.first, !word.hasPrefix("#") else { continue }
            if instruction.isEmpty { first = index + 1 }
            if instruction.isEmpty, ["COPY", "ADD"].contains(word.uppercased()),
                let flag = words.dropFirst().prefix(while: { $0.hasPrefix("--") }).first(where: {
                    $0 == "--link" || $0.hasPrefix("--link=")
                }), let location = line.indices.first(where: { line[$0...].hasPrefix(flag) })
            {
                line = String(line[..<location] + line[location...].dropFirst(flag.count))
            }
            let goesOn = words[words.count - 1].hasSuffix("\\")
            if goesOn { words[words.count - 1].removeLast() }
            instruction += words.filter { !$0.isEmpty }
            guard !goesOn else { continue }
            parseInstruction(instruction, at: first, arguments)
            instruction = []
        }
    }

    /// Returns the image whose health check a stage inherits. Returns nil if the Dockerfile sets its own health check, or has no
    /// such stage.
    ///
    /// - Parameter target: the stage's name, or empty for the last stage.
    package func imageProvidingHealthCheck(forStage target: String) -> String? {
        let stage = target.isEmpty ? stages.last : stages.first { $0.name == target.lowercased() }
        return stage.flatMap { $0.setsHealth ? nil : $0.base }
    }

    private mutating func parseInstruction(_ words: [String], at line: Int, _ arguments: [String: String]) {
        let rest = Array(words.dropFirst().drop { $0.hasPrefix("--") })
        let subcommand = words.first?.uppercased() ?? ""
        switch subcommand {
        case "ARG" where stages.isEmpty:
            for word in rest {
                let name = String(word.prefix { $0 != "=" })
                let usual = word.dropFirst(name.count + 1).filter { $0 != "\"" && $0 != "'" }
                variables[name] = arguments[name] ?? substitutingVariables(String(usual))
            }
        case "FROM" where !rest.isEmpty:
            let base = substitutingVariables(rest[0])
            let name = rest.count > 2 ? rest[2].lowercased() : ""
            let parent = stages.first { $0.name == base.lowercased() }
            if parent == nil, base != "scratch" { images.append((rest[0], base)) }
            stages.append((name, parent?.base ?? base, parent?.setsHealth ?? false))
        case "HEALTHCHECK" where !stages.isEmpty: stages[stages.count - 1].setsHealth = true
        case "COPY", "RUN":
            if hereDocumentLine == nil, rest.contains(where: { $0.hasPrefix("<<") && !$0.hasPrefix("<<<") }) {
                hereDocumentLine = line
            }
            guard subcommand == "COPY", let flag = words.first(where: { $0.hasPrefix("--from=") }) else {
                return
            }
            let source = String(flag.dropFirst("--from=".count))
            if Int(source) == nil, !stages.contains(where: { $0.name == source.lowercased() }) {
                images.append((source, substitutingVariables(source)))
            }
        default: break
        }
    }

    /// Substitutes `$NAME`, `${NAME}` and `${NAME:-default}`. Stops substituting after 1,024 bytes, which is longer than any
    /// image name.
    private func substitutingVariables(_ text: String) -> String {
        var done = ""
        var rest = text[...]
        while let sign = rest.firstIndex(of: "$"), done.utf8.count < 1_024 {
            done += rest[..<sign]
            rest = rest[sign...].dropFirst()
            let isBraced = rest.hasPrefix("{")
            let inner = isBraced ? rest.dropFirst().prefix { $0 != "}" } : rest
            let name = inner.prefix { $0.isLetter || $0.isNumber || $0 == "_" }
            let value = variables[String(name)] ?? ""
            let tail = inner.dropFirst(name.count)
            done += isBraced && value.isEmpty && tail.hasPrefix(":-") ? String(tail.dropFirst(2)) : value
            rest = rest.dropFirst(isBraced ? inner.count + 2 : name.count)
        }
        return done + rest
    }
}
