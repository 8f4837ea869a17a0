// Parses a command line with docker compose's grammar. Performs no I/O.

import HostSupport

struct ComposeArguments {
    /// The compose subcommand, or nil if none was given.
    private(set) var verb: ComposeSubcommand?
    /// The values of each option that was given. A flag has an empty array.
    private(set) var options: [ProjectRequestOption: [String]] = [:]
    private(set) var operands: [String] = []
    /// The environment variables that are equivalent to the given docker client options.
    private(set) var variables: [String: String] = [:]
    private(set) var wantsHelp: Bool = false

    init(_ words: [String]) throws(CommandError) {
        var rest: ArraySlice<String> = words[...]
        // Parse leading options both before and after the word `compose`. When docker runs a plugin, it passes on its own options
        // and that word.
        for _ in 0..<2 {
            if ["-v", "--version"].contains(rest.first) { rest = ["version"] }
            try parseOptions(
                &rest, knownOptions: ComposeSubcommand.leadingOptions + ComposeSubcommand.clientOptions)
            guard rest.first == "compose" else { break }
            rest.removeFirst()
        }
        if rest.first == "help" { (wantsHelp, rest) = (true, rest.dropFirst()) }
        guard let word = rest.popFirst() else { return }
        if let fix = ComposeSubcommand.refused[word] {
            throw CommandError("compose \(word) isn't supported", fix: fix)
        }
        guard let verb = ComposeSubcommand(rawValue: word) else {
            let near: String? = SpellingSuggestions.closestMatch(
                to: word, in: ComposeSubcommand.allCases.map(\.rawValue))
            throw CommandError(
                "unknown command: compose \(word)",
                fix: near.map { "did you mean \($0)?" } ?? "see mesh compose --help")
        }
        self.verb = verb
        // For `run` and `exec`, the arguments after the service name belong to the program, and aren't parsed as options.
        try parseOptionsAndOperands(
            rest, knownOptions: verb.options, endingAtOperand: verb == .run || verb == .exec)
    }

    /// Parses the arguments that follow or precede a docker client subcommand.
    init(_ words: [String], options known: [ComposeOption], endingAtOperand: Bool) throws(CommandError) {
        try parseOptionsAndOperands(words[...], knownOptions: known, endingAtOperand: endingAtOperand)
    }

    private mutating func parseOptionsAndOperands(
        _ words: ArraySlice<String>, knownOptions known: [ComposeOption], endingAtOperand: Bool
    )
        throws(CommandError)
    {
        var rest: ArraySlice<String> = words
        while !rest.isEmpty {
            let hasEnded: Bool = try parseOptions(&rest, knownOptions: known)
            let count: Int = hasEnded || endingAtOperand ? rest.count : 1
            operands += rest.prefix(count)
            rest = rest.dropFirst(count)
        }
    }

    /// Parses the options that precede a top-level mesh subcommand, as in `mesh -f prod.yaml up`, and removes them from `words`.
    init(leading words: inout [String]) throws(CommandError) {
        var rest: ArraySlice<String> = words[...]
        try parseOptions(&rest, knownOptions: ComposeSubcommand.leadingOptions)
        words = Array(rest)
    }

    /// Parses and consumes the options up to the next operand.
    ///
    /// - Returns: whether `--` has ended the options.
    @discardableResult
    private mutating func parseOptions(_ rest: inout ArraySlice<String>, knownOptions known: [ComposeOption])
        throws(CommandError) -> Bool
    {
        while let word = rest.first, word.hasPrefix("-"), word != "-" {
            rest.removeFirst()
            if word == "--" { return true }
            if word.hasPrefix("--") {
                let name: Substring = word.dropFirst(2).prefix { $0 != "=" }
                let attached: String? = word.contains("=") ? String(word.dropFirst(name.count + 3)) : nil
                if let option = try findOption(String(name), as: "--\(name)", in: known) {
                    try recordOption(
                        option, attached ?? (option.takesValue ? rest.popFirst() : "true"), as: "--\(name)")
                }
                continue
            }
            var letters: Substring = word.dropFirst()
            while let letter = letters.popFirst() {
                guard let option = try findOption(String(letter), as: "-\(letter)", in: known) else {
                    continue
                }
                var value: String? = option.takesValue ? nil : "true"
                if letters.hasPrefix("=") || option.takesValue && !letters.isEmpty {
                    (value, letters) = (String(letters.dropFirst(letters.hasPrefix("=") ? 1 : 0)), "")
                }
                try recordOption(option, value ?? rest.popFirst(), as: "-\(letter)")
            }
        }
        return false
    }

    /// Looks up an option by name. Returns nil for `--help`, and throws for an unknown or unsupported option.
    private mutating func findOption(_ name: String, as typed: String, in known: [ComposeOption])
        throws(CommandError) -> ComposeOption?
    {
        let isLetter: Bool = !typed.hasPrefix("--")
        guard let option = known.first(where: { $0.names.contains(name) }), isLetter == (name.count == 1)
        else {
            wantsHelp = ["-h", "--help"].contains(typed)
            guard !wantsHelp else { return nil }
            let isLeading: Bool =
                verb != nil && ComposeSubcommand.leadingOptions.contains { $0.names.contains(name) }
            throw CommandError(
                "unknown flag: \(typed)",
                fix: isLeading
                    ? "put it before the subcommand"
                    : "see mesh compose \(verb.map { $0.rawValue + " " } ?? "")--help",
                exitCode: 64)
        }
        if let refusal = option.unsupportedOptionError(as: typed) { throw refusal }
        return option
    }

    private mutating func recordOption(_ option: ComposeOption, _ given: String?, as typed: String)
        throws(CommandError)
    {
        guard let value = given else {
            throw CommandError("\(typed) needs a value", fix: "add a value after the flag", exitCode: 64)
        }
        func booleanValue() throws(CommandError) -> Bool {
            if ["1", "t", "true"].contains(value.lowercased()) { return true }
            if ["0", "f", "false"].contains(value.lowercased()) { return false }
            throw CommandError(
                "\(typed)=\(value) is neither true nor false", fix: "use \(typed) without a value",
                exitCode: 64)
        }
        switch option.effect {
        case .flag(let flag): options[flag] = try booleanValue() ? [] : nil
        case .negation(let flag): if try !booleanValue() { options[flag] = [] }
        case .value(let name): options[name, default: []].append(value)
        case .variable(let name): variables[name] = value
        case .ignored, .refused: break
        }
    }
}

extension ComposeOption {
    func unsupportedOptionError(as typed: String) -> CommandError? {
        guard case .refused(let fix) = effect else { return nil }
        return CommandError("\(typed) isn't supported, and nothing was changed", fix: fix, exitCode: 64)
    }
}

extension ComposeSubcommand {
    /// Returns an explanatory error if `words` contains a docker compose option that mesh doesn't support, or nil otherwise. `-p`
    /// is ignored.
    func unsupportedOptionError(among words: [String]) -> CommandError? {
        let known: [ComposeOption] = options
        return words.lazy.filter { $0.hasPrefix("-") && $0 != "-p" }.compactMap { word in
            let typed: String = String(word.prefix { $0 != "=" })
            return known.first { $0.names.contains(String(typed.drop { $0 == "-" })) }?
                .unsupportedOptionError(as: typed)
        }.first
    }
}
