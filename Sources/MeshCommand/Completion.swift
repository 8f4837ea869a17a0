import ArgumentParser
import HostSupport

struct Completion: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "completion", abstract: "Generate a shell completion script.",
        discussion: """
            bash: mesh completion bash > ~/.local/share/bash-completion/completions/mesh
            zsh:  mesh completion zsh > DIR/_mesh, for a DIR in $fpath
            fish: mesh completion fish > ~/.config/fish/completions/mesh.fish
            With --launch, save the script in the same directory as mesh-launch, _mesh-launch or \
            mesh-launch.fish.

            Exit codes: 0 success; 64 unknown shell.
            """)

    @Argument(help: "bash, zsh or fish.", completion: .list(["bash", "zsh", "fish"]))
    var shell: Shell

    @Flag(help: "Generate the script for mesh-launch instead.") var launch = false

    @Flag(help: "Print JSON, with the script as a single string.") var json = false

    enum Shell: String, ExpressibleByArgument {
        case bash
        case zsh
        case fish

        var kind: CompletionShell {
            switch self {
            case .bash: .bash
            case .zsh: .zsh
            case .fish: .fish
            }
        }
    }

    func run() throws {
        let script =
            launch ? LauncherShellCompletion.script(for: shell.kind) : Mesh.completionScript(for: shell.kind)
        let text =
            json
            ? "\(JSON.object(["shell": .text(shell.rawValue), "script": .text(script)]))\n" : script + "\n"
        try StandardOutput.write(Array(text.utf8))
    }
}
