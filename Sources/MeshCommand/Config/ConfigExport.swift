import ArgumentParser
import Deployments
import HostClient
import HostSupport

struct ConfigExport: Command {
    static let configuration = CommandConfiguration(
        commandName: "export", abstract: "Export a project's files as they were applied (on any manager).",
        discussion: """
            Exports the compose files or manifests, .env and other environment files, secrets, and the \
            read-only files and directories that services mount. Data and build contexts are not included. \
            In a domain, applying the exported files changes nothing.

            Exit codes: 0 exported; 1 the files cannot be fetched or written.
            """)

    @Argument(help: "Project name (the namespace of its workloads).") var project: String
    @Argument(help: "A new or empty directory.", completion: .directory) var directory: String
    @OptionGroup var options: ReportOptions

    func makeOutput() throws -> CommandOutput {
        // Wait for the first host statuses, because a manager that has just started may not have received the latest deployment
        // orders yet.
        if let runner = try RunnerClient.connectOrStartIfWorkloadsExist(options.directories.value) {
            try DomainHosts(runner)?.waitForFirstHostStatuses()
        }
        let export = try ProjectExport(of: project, options.directories.paths)
        try export.write(to: directory)
        let commands: [String] = export.shellCommandsToApply(in: directory)
        guard !options.json else {
            let facts = JSON.object([
                "project": .text(project), "directory": .text(directory), "files": .number(export.fileCount),
                "notes": .list(export.notes.map(JSON.text)), "next": .list(commands.map(JSON.text)),
            ])
            return CommandOutput(text: "\(facts)\n")
        }
        let lines: [String] =
            [
                "\(project): exported \(export.fileCount) \(export.fileCount == 1 ? "file" : "files") to \(directory)"
            ] + export.notes.map { "note: \($0)" }
            + commands.map { "Next: \($0)" }
        return CommandOutput(text: lines.map { Table.sanitized($0) + "\n" }.joined())
    }
}
