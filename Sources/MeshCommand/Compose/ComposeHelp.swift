// Generates the help text of `mesh compose` from its table of subcommands and options.

import ArgumentParser

enum ComposeHelp {
    /// Returns the help text for a subcommand, or the overview if `verb` is nil.
    static func text(of verb: ComposeSubcommand?) -> String {
        guard let verb else {
            let verbs: [String] = ComposeSubcommand.allCases.map {
                CommandHelpListings.helpRow($0.rawValue, $0.usage.summary)
            }
            return "Usage: mesh compose [OPTIONS] COMMAND\n\n\(ComposeCommand.configuration.abstract)\n"
                + optionSections(ComposeSubcommand.leadingOptions + ComposeSubcommand.clientOptions)
                + "\nCommands:\n"
                + verbs.joined()
                + titledList("Not supported", ComposeSubcommand.refused.keys.sorted())
        }
        return
            "Usage: mesh compose \(verb.rawValue) [OPTIONS] \(verb.usage.operands)\n\n\(verb.usage.summary)\n"
            + optionSections(verb.options)
    }

    private static func optionSections(_ options: [ComposeOption]) -> String {
        var (rows, ignored, refused): (String, [String], [String]) = ("", [], [])
        for option in options {
            switch option.effect {
            case .flag(let meant), .value(let meant), .negation(let meant):
                let value: String = option.takesValue ? " <\(meant.help.valueName ?? "value")>" : ""
                rows += CommandHelpListings.helpRow(
                    option.spelling + value, option.help ?? meant.help.abstract)
            case .variable:
                rows += CommandHelpListings.helpRow(option.spelling + " <value>", option.help ?? "")
            case .ignored: ignored.append(option.spelling)
            case .refused: refused.append(option.spelling)
            }
        }
        return "\nOptions:\n" + rows + titledList("Without effect", ignored) + titledList("Refused", refused)
    }

    private static func titledList(_ title: String, _ items: [String]) -> String {
        items.isEmpty ? "" : "\n" + CommandHelpListings.helpRow(title + ":", items.joined(separator: ", "))
    }
}
