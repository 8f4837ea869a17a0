import ArgumentParser
import HostSupport

struct Completion: ParsableCommand {
    static let configuration = CommandConfiguration(
        commandName: "completion", abstract: "Print a shell's completion of this command.",
        discussion: """
            bash: mesh completion bash > ~/.local/share/bash-completion/completions/mesh
            zsh:  mesh completion zsh > a directory of $fpath, as _mesh
            fish: mesh completion fish > ~/.config/fish/completions/mesh.fish
            With --launch it is that of mesh-launch, for a file beside it: mesh-launch, _mesh-launch, mesh-launch.fish.

            Exit codes: 0 printed; 64 no such shell.
            """)

    @Argument(help: "bash, zsh or fish.", completion: .list(["bash", "zsh", "fish"]))
    var shell: Shell

    @Flag(help: "Complete mesh-launch instead.") var launch = false

    @Flag(help: "Answer in JSON: the script as one text.") var json = false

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
            launch ? LaunchCompletion.script(for: shell.kind) : Mesh.completionScript(for: shell.kind)
        let text =
            json
            ? "\(JSON.object(["shell": .text(shell.rawValue), "script": .text(script)]))\n" : script + "\n"
        try StandardOutput.write(Array(text.utf8))
    }
}
