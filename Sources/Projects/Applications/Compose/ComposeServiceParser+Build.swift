// Translates `build:` into buildah options. Local paths are made absolute, because buildah resolves relative paths against its
// working directory.

import Primitives
import Workloads

extension ComposeServiceParser {
    mutating func readBuild(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let given = value.entries.isEmpty && value.text != nil ? value : value["context"]
        if case .list = value.content { _ = try value.requireString("build") }
        let context = try given?.requireString("context") ?? "."
        var build = ComposeBuild(context: absoluteLocation(context, from: (given ?? value).source))
        build.line = value.line
        if configuration.image.name.isEmpty {
            configuration.image.name = ComposeBuild.imageName(of: configuration.workload)
        }
        if let file = try value["dockerfile"]?.requireString("dockerfile"), !file.isEmpty {
            build.dockerfile =
                build.isLocal
                ? ComposeSourceFile(path: "", directory: build.context).absolutePath(
                    file, home: readerContext.home)
                : file
        }
        build.inline = try value["dockerfile_inline"]?.requireString("dockerfile_inline")
        build.target = try value["target"]?.requireString("target") ?? ""
        build.pulls = try value["pull"]?.requireBoolean("pull") == true
        for entry in try value["args"]?.keyValueEntries() ?? [] {
            build.arguments[entry.key] = entry.value.text ?? project.variable(entry.key)
        }
        build.options = try buildOptions(value)
        try readBuildContexts(value, &build)
        try readBuildSecrets(value, &build)
        workload.build = build
    }

    /// Makes a path absolute, and returns a URL or git address unchanged.
    private func absoluteLocation(_ text: String, from source: ComposeSourceFile) -> String {
        text.contains("://") || text.hasPrefix("git@")
            ? text : source.absolutePath(text, home: readerContext.home)
    }

    private func buildOptions(_ value: ComposeValue) throws(FileLineDiagnostic) -> [String] {
        var options: [String] = []
        for (key, option) in [("network", "--network"), ("shm_size", "--shm-size")] {
            if let text = try value[key]?.requireString(key), text != "default" { options += [option, text] }
        }
        if try value["no_cache"]?.requireBoolean("no_cache") == true { options.append("--no-cache") }
        for (key, option, joint) in [("labels", "--label", "="), ("extra_hosts", "--add-host", ":")] {
            for entry in try value[key]?.keyValueEntries(separators: key == "extra_hosts" ? "=:" : "=") ?? []
            {
                options += [option, entry.value.text.map { entry.key + joint + $0 } ?? entry.key]
            }
        }
        for entry in try value["ssh"]?.keyValueEntries() ?? [] {
            let path = entry.value.text.map { "=" + absoluteLocation($0, from: entry.value.source) }
            options += ["--ssh", entry.key + (path ?? "")]
        }
        for text in try value["tags"]?.requireStrings("tags") ?? [] { options += ["--tag", text] }
        for key in ["cache_from", "cache_to", "platforms"] { _ = try value[key]?.requireStrings(key) }
        for entry in value["ulimits"]?.entries ?? [] {
            let limit =
                entry.value.text
                ?? ["soft", "hard"].compactMap { entry.value[$0]?.text }.joined(separator: ":")
            options += ["--ulimit", "\(entry.key)=\(limit)"]
        }
        return options
    }

    private func readBuildContexts(_ value: ComposeValue, _ build: inout ComposeBuild)
        throws(FileLineDiagnostic)
    {
        for entry in try value["additional_contexts"]?.keyValueEntries() ?? [] {
            let text = try entry.value.requireString(entry.key)
            if text.hasPrefix("docker-image://") {
                build.images[entry.key] = String(text.dropFirst("docker-image://".count))
            } else if text.hasPrefix("service:") {
                let service = String(text.dropFirst("service:".count))
                guard let other = names.workloads[service] else {
                    throw entry.value.errorAtLocation(
                        "there is no service \(service)", fix: "use a service from this file")
                }
                build.images[entry.key] =
                    project.root["services"]?[service]?["image"]?.text ?? ComposeBuild.imageName(of: other)
            } else {
                build.directories[entry.key] = absoluteLocation(text, from: entry.value.source)
            }
        }
    }

    private func readBuildSecrets(_ value: ComposeValue, _ build: inout ComposeBuild)
        throws(FileLineDiagnostic)
    {
        for item in value["secrets"]?.items ?? [] {
            let name = try (item["source"] ?? item).requireString("secrets")
            guard let entry = project.root["secrets"]?.entries.first(where: { $0.key == name }) else {
                throw item.errorAtLocation(
                    "\(name) isn't defined in the top-level secrets", fix: "add \"\(name): {file: …}\" there")
            }
            build.secrets[item["target"]?.text ?? name] = try contentSource(of: entry, isSecret: true)
        }
    }
}
