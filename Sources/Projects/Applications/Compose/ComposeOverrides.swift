// The command-line options that override keys in a project's compose files. The options are merged as if they were one more
// compose file.

import Workloads

package struct ComposeOverrides: Sendable {
    /// The options of the compose `run` command.
    package struct RunOptions: Sendable {
        package let service: String
        /// Additional environment variables, each as `NAME=value`.
        package var environment: [String] = []
        package var user: String?
        package var directory: String?
        package var entrypoint: String?
        /// Additional mounts, in compose's short syntax.
        package var volumes: [String] = []
        package var droppedCapabilities: [String] = []

        package init(service: String) { self.service = service }
    }

    /// The services named on the command line, whose profiles are enabled automatically.
    package var namedServices: [String] = []
    /// The number of replicas, by service.
    package var counts: [String: Int] = [:]
    package var forbidsPulls: Bool = false
    package var forbidsBuilds: Bool = false
    /// The build arguments, each as `NAME=value`.
    package var buildArguments: [String] = []
    package var buildAgents: [String] = []
    package var ignoresBuildCache: Bool = false
    /// The proxy variables, each as `NAME=value`, that Docker's config file sets by default for all services and builds.
    package var proxyVariables: [String] = []
    package var run: RunOptions?

    package init() {}

    func profilesOfNamedServices(in root: ComposeValue) -> [String] {
        namedServices.flatMap { root["services"]?[$0]?["profiles"]?.items.compactMap(\.text) ?? [] }
    }

    func applied(to root: ComposeValue, of project: ComposeProjectIdentity) throws(FileLineDiagnostic)
        -> ComposeValue
    {
        guard let services = root["services"], case .mapping(let entries) = services.content else {
            return root
        }
        if let unknown = counts.keys.sorted().first(where: { services[$0] == nil }) {
            throw services.errorAtLocation(
                "there is no service \(unknown) to scale", fix: "use a service from this file")
        }
        var changed: [ComposeValue.Entry] = []
        for entry in entries {
            let value: ComposeValue =
                entry.value.entries.isEmpty ? entry.value : try applied(to: entry, project)
            changed.append(ComposeValue.Entry(key: entry.key, line: entry.line, value: value))
        }
        var whole: ComposeValue = root.settingEntry("services", to: services.withContent(.mapping(changed)))
        // `run -v NAME:/DIR` creates a volume that the file doesn't declare.
        for text in run?.volumes ?? []
        where text.contains(":") && !["/", ".", "~"].contains(where: text.hasPrefix) {
            let name: String = String(text.prefix { $0 != ":" })
            let declared: ComposeValue = whole["volumes"] ?? root.withContent(.mapping([]))
            let isDeclared: Bool = declared.entries.contains { $0.key == name }
            let prefix: String? = [project.name + "_", project.writtenName + "_"].first(where: name.hasPrefix)
            let key = String(name.dropFirst(prefix?.count ?? 0))
            if !isDeclared {
                whole = whole.settingEntry(
                    "volumes",
                    to: declared.settingEntry(
                        name, to: root.mappingAtSameLocation(["name": root.stringAtSameLocation(key)])))
            }
        }
        return whole
    }

    private func applied(to entry: ComposeValue.Entry, _ project: ComposeProjectIdentity)
        throws(FileLineDiagnostic)
        -> ComposeValue
    {
        var service: ComposeValue = entry.value
        var over: ComposeValue = service.withContent(.mapping([]))
        func listValue(_ texts: [String]) -> ComposeValue? {
            texts.isEmpty ? nil : entry.value.withContent(.list(texts.map(entry.value.stringAtSameLocation)))
        }
        func textValue(_ value: String?) -> ComposeValue? { value.map(entry.value.stringAtSameLocation) }
        if let count = counts[entry.key] {
            service = service.settingEntry("scale", to: nil)
            over = over.settingEntry(
                "deploy",
                to: service.mappingAtSameLocation(["replicas": service.stringAtSameLocation("\(count)")]))
        }
        if forbidsPulls { over = over.settingEntry("pull_policy", to: textValue("never")) }
        if service["build"] != nil, forbidsBuilds {
            let built: String = "\(project.namespace)-\(ProgramName.sanitized(entry.key)):latest"
            service = service.settingEntry("build", to: nil).settingEntry(
                "image", to: service["image"] ?? textValue(built))
        } else if service["build"] != nil {
            let build: ComposeValue = service.withContent(.mapping([])).settingEntry(
                "args", to: listValue(buildArguments)
            )
            .settingEntry("ssh", to: listValue(buildAgents)).settingEntry(
                "no_cache", to: textValue(ignoresBuildCache ? "true" : nil))
            if !build.entries.isEmpty { over = over.settingEntry("build", to: build) }
        }
        if let run, run.service == entry.key {
            over = over.settingEntry("environment", to: listValue(run.environment)).settingEntry(
                "user", to: textValue(run.user)
            )
            .settingEntry("working_dir", to: textValue(run.directory)).settingEntry(
                "entrypoint", to: textValue(run.entrypoint)
            )
            .settingEntry("volumes", to: listValue(run.volumes)).settingEntry(
                "cap_drop", to: listValue(run.droppedCapabilities))
            // As in docker compose, overriding the entrypoint also clears the service's command.
            if run.entrypoint != nil { service = service.settingEntry("command", to: nil) }
        }
        return over.entries.isEmpty
            ? service : try ComposeMerge.merged(service, over, at: ["services", entry.key])
    }
}
