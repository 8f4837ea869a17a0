// Implements `pre_start`. Each step becomes a separate service that runs once, after the previous step and before its parent service.

import Primitives

enum PreStartStepExpander {
    /// The keys that a step inherits from its service.
    private static let inherited: Set<String> = [
        "environment", "env_file", "working_dir", "secrets", "configs", "tmpfs", "depends_on", "links",
        "extra_hosts",
        "profiles",
    ]
    /// The additional keys that a `pre_start` step inherits from its service if the step has no image of its own.
    private static let ofImage: Set<String> = ["image", "build", "pull_policy", "user"]
    /// The `x-mesh` keys that a step inherits from its service.
    private static let ofMesh: Set<String> = ["calls", "egress", "names", "hosts", "datapath"]
    private static let own: Set<String> = [
        "command", "image", "user", "working_dir", "environment", "privileged",
    ]

    /// Returns the project with each `pre_start` step added as a service, and the names of these services. Skips the steps of a
    /// service with zero replicas.
    static func addingPreStartStepsAsServices(to root: ComposeValue) throws(FileLineDiagnostic) -> (
        root: ComposeValue, steps: Set<String>
    ) {
        guard let services = root["services"],
            services.entries.contains(where: { $0.value["pre_start"] != nil })
        else { return (root, []) }
        var entries: [ComposeValue.Entry] = []
        var names: Set<String> = []
        for service in services.entries {
            var waiting = service.value
            let isIdle = (waiting["deploy"]?["replicas"] ?? waiting["scale"])?.text == "0"
            for (index, item) in (isIdle ? [] : waiting["pre_start"]?.items ?? []).enumerated() {
                let name = "\(service.key)-pre-start-\(index + 1)"
                guard case .mapping = item.content else {
                    throw item.errorAtLocation(
                        "a pre_start step must be a mapping, but is \(item.diagnosticDescription)",
                        fix: "write - command: …")
                }
                guard services[name] == nil else {
                    throw item.errorAtLocation(
                        "this step's name \(name) is already used by a service", fix: "rename that service")
                }
                entries.append(
                    .init(
                        key: name, line: item.line, value: try makeStepService(item, of: service.key, waiting)
                    ))
                names.insert(name)
                let condition = item.mappingAtSameLocation([
                    "condition": item.stringAtSameLocation("service_completed_successfully")
                ])
                let need = item.mappingAtSameLocation([
                    "depends_on": item.mappingAtSameLocation([name: condition])
                ])
                waiting = waiting.withContent(
                    try ComposeMerge.merged(waiting, need, at: ["services", service.key]).content)
            }
            entries.append(.init(key: service.key, line: service.line, value: waiting))
        }
        return (root.settingEntry("services", to: services.withContent(.mapping(entries))), names)
    }

    private static func makeStepService(
        _ item: ComposeValue, of name: String, _ service: ComposeValue
    ) throws(FileLineDiagnostic) -> ComposeValue {
        let keys = item["image"] == nil ? inherited.union(ofImage) : inherited
        var step = service.withContent(.mapping(service.entries.filter { keys.contains($0.key) }))
        step = step.settingEntry(
            "volumes_from", to: item.withContent(.list([item.stringAtSameLocation(name)])))
        if let networks = service["networks"] {
            // Copy only the names of the service's networks, so that the `pre_start` step doesn't get the service's network aliases.
            let names = try networks.keyValueEntries(separators: "").map {
                networks.stringAtSameLocation($0.key)
            }
            step = step.settingEntry("networks", to: networks.withContent(.list(names)))
        }
        if let mode = service["network_mode"], mode.text == "none" {
            step = step.settingEntry("network_mode", to: mode)
        }
        if let placement = service["deploy"]?["placement"] {
            step = step.settingEntry("deploy", to: placement.mappingAtSameLocation(["placement": placement]))
        }
        if let settings = service["x-mesh"] {
            let kept = settings.entries.filter { ofMesh.contains($0.key) }
            step = step.settingEntry("x-mesh", to: settings.withContent(.mapping(kept)))
        }
        return try ComposeMerge.merged(
            step, item.withContent(.mapping(item.entries.filter { own.contains($0.key) })),
            at: ["services", name])
    }
}
