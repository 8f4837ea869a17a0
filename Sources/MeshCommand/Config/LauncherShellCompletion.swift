// Generates the shell completion scripts for mesh-launch from its option tables.

import ArgumentParser
import Workloads

enum LauncherShellCompletion {
    private struct Option {
        let name: String
        let help: String
        /// The placeholder for the option's value, or nil if the option takes no value.
        var value: String?
        var isFile = false
        var words: [String] = []
    }

    private static let options =
        ConfigurationKey.all.compactMap(\.flag).map {
            Option(name: $0.name, help: $0.help, value: $0.value, words: $0.words)
        }
        + LaunchOption.all.map {
            Option(name: $0.name, help: $0.help, value: $0.value, isFile: $0.value == "FILE")
        }

    static func script(for shell: CompletionShell) -> String {
        switch shell {
        case .zsh: zshScript
        case .fish: fishScript
        default: bashScript
        }
    }

    /// The bash script. If bash-completion is loaded, the command after `--` is completed as a standalone command.
    private static var bashScript: String {
        let cases = options.filter { $0.value != nil }.map { option in
            let words = option.words.joined(separator: " ")
            let reply =
                option.isFile
                ? "mapfile -t COMPREPLY < <(compgen -f -- \"$word\")"
                : "COMPREPLY=($(compgen -W \"\(words)\" -- \"$word\"))"
            return "    \(option.name)) \(reply) ;;"
        }
        return """
            _mesh_launch() {
                local word=${COMP_WORDS[COMP_CWORD]} index
                for ((index = 1; index < COMP_CWORD; index++)); do
                    [[ ${COMP_WORDS[index]} == -- ]] || continue
                    if declare -F _command_offset > /dev/null; then
                        _command_offset $((index + 1))
                    else
                        mapfile -t COMPREPLY < <(compgen -c -f -- "$word")
                    fi
                    return
                done
                case ${COMP_WORDS[COMP_CWORD-1]} in
            \(cases.joined(separator: "\n"))
                *) COMPREPLY=($(compgen -W "\(options.map(\.name).joined(separator: " ")) --" -- "$word")) ;;
                esac
            }
            complete -F _mesh_launch mesh-launch
            """
    }

    private static var zshScript: String {
        let lines = options.map { option in
            let help = escapedForSingleQuotes(option.help, specialCharacters: "[]:\\")
            let value = option.value.map { value in
                let action =
                    option.isFile
                    ? "_files" : option.words.isEmpty ? "" : "(\(option.words.joined(separator: " ")))"
                return ":\(escapedForSingleQuotes(value, specialCharacters: ":\\")):\(action)"
            }
            return "    '*\(option.name)\(value == nil ? "" : "=")[\(help)]\(value ?? "")' \\"
        }
        return """
            #compdef mesh-launch
            _arguments -S \\
            \(lines.joined(separator: "\n"))
                '(-)1:command: _command_names -e' '*::arguments: _normal'
            """
    }

    private static var fishScript: String {
        let lines = options.map { option in
            var line =
                "complete -c mesh-launch -n $before -l \(option.name.dropFirst(2)) -d '\(escapedForSingleQuotes(option.help, specialCharacters: "\\"))'"
            if option.isFile { line += " -r -F" } else if option.value != nil { line += " -x" }
            if !option.words.isEmpty { line += " -a '\(option.words.joined(separator: " "))'" }
            return line
        }
        return """
            set -l before 'not contains -- -- (commandline -opc)'
            complete -c mesh-launch -n $before -f
            \(lines.joined(separator: "\n"))
            complete -c mesh-launch -n 'contains -- -- (commandline -opc)' -x -a '(__fish_complete_subcommand)'
            """
    }

    /// Escapes `text` for use inside single quotes, putting a backslash before each character in `special`.
    private static func escapedForSingleQuotes(_ text: String, specialCharacters special: String) -> String {
        text.map { character in
            character == "'" ? "'\\''" : special.contains(character) ? "\\\(character)" : String(character)
        }.joined()
    }
}
