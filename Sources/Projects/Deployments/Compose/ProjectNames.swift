// The names that the compose project of the current directory defines, under any profile.
//
// Stopping a service has to work beside a broken file, so this reads as much as it can, and never decrypts or runs anything.

import Applications
import ConfigFiles
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

package struct ProjectNames {
    package let namespace: String
    /// Nil if only `COMPOSE_PROJECT_NAME` names the project. Every bare name is the project's then.
    private var services: Set<String>?
    private var volumes: Set<String>?
    /// Stored names are read only for a name that the files lack.
    private let paths: MeshPaths

    /// Nil outside a project.
    package init?(_ paths: MeshPaths) {
        self.paths = paths
        var variables: [String: String] = ProcessEnvironment.environment()
        let files: [String] = ((try? ComposeDirectory.named([], nil)) ?? []).map {
            FilePath.resolved(ComposeDirectory.wholePath($0))
        }
        guard !files.isEmpty else {
            guard let name = variables["COMPOSE_PROJECT_NAME"], !name.isEmpty else { return nil }
            namespace = ProgramName.label(name)
            return
        }
        let directory = ComposeDirectory(files, isExact: false)
        variables = (try? ComposeInputs.shell(in: directory.directory)) ?? variables
        let shell: [String: String] = variables
        let saved: String = ProjectNames.text(directory.directory + "/.env") ?? ""
        for variable in (try? DotEnv.read(saved, outer: { shell[$0] })) ?? []
        where shell[variable.name] == nil {
            variables[variable.name] = variable.value
        }
        if let project = ProjectNames.project(directory, variables), !ProjectNames.isEncrypted(project.name) {
            namespace = ProgramName.label(project.name)
            services = Set((project.root["services"]?.entries ?? []).map { ProgramName.label($0.key) })
            volumes = Set(project.namedVolumes.map(\.meshName))
            return
        }
        let lines: [Substring] = directory.files.compactMap(ProjectNames.text).flatMap {
            $0.split(whereSeparator: \.isNewline)
        }
        namespace = ProgramName.label(ProjectNames.guessName(directory, lines, variables, paths))
        let keys: [String] = lines.flatMap(ProjectNames.keys)
        (services, volumes) = (Set(keys.map { ProgramName.label($0) }), Set(keys))
    }

    /// `NAMESPACE/NAME` for a bare name of one of the project's services or instances; nil for any other text.
    package func workload(called text: String) -> String? {
        guard !text.isEmpty, !text.contains(where: "/*?".contains) else { return nil }
        let bare: String = InstanceName(text).workload
        let label: String = ProgramName.label(bare)
        guard let services else {
            return bare == namespace || FileStatus(text) != nil || !WorkloadName.isLabel(bare)
                ? nil : "\(namespace)/\(text)"
        }
        // A service that was taken out of the file may still run.
        let isOwn: Bool =
            services.contains(label)
            || (try? WorkloadName(namespace: namespace, name: label)).flatMap {
                StoredOrders.spec(of: $0, in: paths)
            } != nil
        return isOwn ? "\(namespace)/\(label)\(text.dropFirst(bare.count))" : nil
    }

    /// The same for a volume.
    package func volume(called text: String) -> String? {
        guard !text.isEmpty, !text.contains("/") else { return nil }
        let isOwn: Bool =
            volumes?.contains(String(text.prefix { $0 != "@" })) != false
            || text.hasPrefix("bind-") || services?.contains(String(text.prefix { $0 != "_" })) == true
        return isOwn ? "\(namespace)/\(text)" : nil
    }

    // MARK: Reading

    private static func isEncrypted(_ value: String) -> Bool { value.hasPrefix("ENC[") }

    private static func text(_ path: String) -> String? {
        guard FileStatus(path)?.isDirectory == false,
            let bytes = FileBytes.read(path, limit: Limits.composeFileBytesMaximum)
        else { return nil }
        return (try? SavedText.text(bytes, atMost: Limits.composeFileBytesMaximum))
            ?? String(decoding: bytes, as: UTF8.self)
    }

    private static func project(_ directory: ComposeDirectory, _ variables: [String: String])
        -> ComposeProject?
    {
        let context = ComposeProject.ReaderContext(
            variables: variables, home: variables["HOME"] ?? "/",
            tree: { (source) throws(FileNote) in
                try ComposeDocument.read(Array((text(source.path) ?? "").utf8), source)
            }, read: { text($0) })
        let project: ComposeProject? = try? ComposeProject(
            directory.files, directory: directory.directory, context)
        return project?.root["services"]?.entries.isEmpty == false ? project : nil
    }

    /// The project's name if its files can't be parsed.
    private static func guessName(
        _ directory: ComposeDirectory, _ lines: [Substring], _ variables: [String: String], _ paths: MeshPaths
    ) -> String {
        if let name = variables["COMPOSE_PROJECT_NAME"], !name.isEmpty, !isEncrypted(name) { return name }
        let written: String? = lines.last { $0.hasPrefix("name:") }?.dropFirst("name:".count)
            .split { $0.isWhitespace || "\"'".contains($0) }.first.map(String.init)
        if let written, !written.contains("$"), !isEncrypted(written) { return written }
        let applied = Set(
            StoredOrders.specs(in: paths).values.filter { $0.source == directory.files[0] }.map(
                \.workload.namespace))
        if applied.count == 1, let only = applied.first { return only }
        return directory.directory.split(separator: "/").last.map(String.init) ?? "default"
    }

    /// The words of a line that a colon follows.
    private static func keys(in line: Substring) -> [String] {
        line.split(separator: ":", omittingEmptySubsequences: false).dropLast().compactMap { part in
            part.split { $0.isWhitespace || "\"'{,".contains($0) }.last.map(String.init)
        }
    }
}
