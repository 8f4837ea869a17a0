// Converts a compose service to a workload. This file reads its image, command, variables and a few other keys, and extensions in
// adjacent files read the rest.
//
// A row of the `ComposeKey` table may have a parsing function, which is called on this type. That function may report a finding,
// which replaces the table's default. A thrown error rejects that key, and the remaining keys are still read.

import Identity
import Primitives
import Workloads

package struct ComposeServiceParser {
    let entry: ComposeValue.Entry
    let names: ComposeServiceNames
    let project: ComposeProject
    @Boxed private(set) var readerContext: ComposeProject.LoadingInputs
    let host: ComposeConversionContext
    @Boxed package var workload: ComposeWorkload
    private(set) var findings: [ComposeFinding] = []
    var offers: [FileLineDiagnostic] = []
    var routes: [TraefikLabels.Route] = []
    /// The names of the Traefik middlewares that don't restrict access. See `TraefikLabels.middlewaresNotRestrictingAccess`.
    var openMiddlewares: Set<String> = []
    /// The line, key path and file of the key that is being read.
    private var location = (line: 1, key: "", file: "")

    /// The top-level `scratch:`, `shared:` and `local:` entries that match this service's mounts, each as `KEY SOURCE`.
    var matchedExceptions: Set<String> = []

    init(
        _ entry: ComposeValue.Entry, _ name: WorkloadName, names: ComposeServiceNames,
        project: ComposeProject,
        readerContext: ComposeProject.LoadingInputs, host: ComposeConversionContext
    ) {
        self.entry = entry
        self.names = names
        self.project = project
        self.readerContext = readerContext
        self.host = host
        workload = ComposeWorkload(entry, name)
    }

    var value: ComposeValue { entry.value }

    var configuration: WorkloadConfiguration {
        get { workload.configuration }
        set { workload.configuration = newValue }
    }

    mutating func readAllKeys() {
        workload.configuration.restart = .never
        workload.configuration.serves = [.any]
        workload.sharesVolumes = project.volumeSources.contains(entry.key)
        readKey(entry) { (service) throws(FileLineDiagnostic) in try service.readNetworks() }
        for row in ComposeKey.service {
            guard let reader = row.read, let found = value.entry(named: row.name) else { continue }
            // Skip `x-mesh` here, because it is read last.
            if row.name == "x-mesh" { continue }
            readKey(found) { (service) throws(FileLineDiagnostic) in try reader(&service, found.value) }
        }
        if value["image"] == nil, value["build"] == nil, value["x-mesh"]?["state"] == nil {
            readKey(entry) { (service) throws(FileLineDiagnostic) in
                throw service.value.errorAtLocation(
                    "the service has neither image nor build", fix: "add image: NAME")
            }
        }
        if let runtime = value.entries.first(where: { $0.key == "runtime" }), runtime.value.text == "nvidia" {
            readKey(runtime) { (service) throws(FileLineDiagnostic) in
                try service.addNvidiaRuntimeDevices(runtime.value)
            }
        }
        if let own = value.entries.first(where: { $0.key == "x-mesh" }) {
            readKey(own) { (service) throws(FileLineDiagnostic) in try service.readMeshExtension(own.value) }
        }
        if value["x-mesh"]?["state"] == nil {
            readKey(entry) { (service) throws(FileLineDiagnostic) in
                try service.applyDataProtectionDefaults(topLevelSettings: service.project.root["x-mesh"])
            }
        }
        if !findings.contains(where: \.isRefusal) {
            location = (entry.line, "services.\(entry.key)", value.source.path)
            for contradiction in configuration.contradictions() {
                addFinding(.refused(contradiction.error.what, fix: contradiction.error.fix))
            }
            location = (
                value["x-mesh"]?.line ?? entry.line, "services.\(entry.key).x-mesh",
                (value["x-mesh"] ?? value).source.path
            )
            for doubt in configuration.httpWarnings() { addFinding(.otherwise("\(doubt.error)")) }
        }
        suggestStateStoreIfRedisImage()
        addProxyVariables()
    }

    private mutating func addProxyVariables() {
        guard !configuration.image.name.isEmpty else { return }
        for variable in readerContext.overrides.proxyVariables {
            let name = String(variable.prefix { $0 != "=" })
            if !configuration.image.environment.contains(where: { $0.hasPrefix(name + "=") }) {
                configuration.image.environment.append(variable)
            }
            if workload.build?.arguments[name] == nil {
                workload.build?.arguments[name] = String(variable.dropFirst(name.count + 1))
            }
        }
    }

    private mutating func readKey(
        _ entry: ComposeValue.Entry, _ body: (inout ComposeServiceParser) throws(FileLineDiagnostic) -> Void
    ) {
        let path = "services.\(self.entry.key)"
        location = (
            entry.line,
            entry.key == self.entry.key && entry.line == self.entry.line ? path : "\(path).\(entry.key)",
            entry.value.source.path
        )
        do throws(FileLineDiagnostic) { try body(&self) } catch {
            findings.append(
                ComposeFinding(
                    file: error.file ?? location.file, line: error.line, key: location.key,
                    fate: .refused(error.error.what, fix: error.error.fix)))
        }
    }

    /// Records how the current key is handled.
    ///
    /// - Parameter line: the line to report, if it differs from the key's line.
    mutating func addFinding(_ fate: ComposeKey.Handling, at line: Int? = nil) {
        findings.append(
            ComposeFinding(file: location.file, line: line ?? location.line, key: location.key, fate: fate))
    }

    /// Records how another key of the service is handled, if the file has it.
    mutating func addFinding(_ fate: ComposeKey.Handling, of key: String) {
        guard let found = value.entry(named: key) else { return }
        findings.append(
            ComposeFinding(
                file: found.value.source.path, line: found.line, key: "services.\(entry.key).\(key)",
                fate: fate))
    }

    mutating func addFindingIfTrue(_ value: ComposeValue, _ fate: ComposeKey.Handling)
        throws(FileLineDiagnostic)
    {
        if try value.requireBoolean(location.key) { addFinding(fate) }
    }

    // MARK: Image and command

    mutating func readImage(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let name = try value.requireString("image")
        guard !name.isEmpty, !name.utf8.contains(where: { $0 <= 0x20 }) else {
            throw value.errorAtLocation(
                "\"\(name)\" is not a valid image name", fix: "use a name such as nginx:1.27")
        }
        // Normalize the name as a mesh config does, so that the next `mesh apply` detects no change.
        configuration.image.name = try value.withSourceLocation { () throws(ConfigurationError) in
            try ContainerImageName(parsing: name).shortName
        }
    }

    mutating func readPullPolicy(_ value: ComposeValue) throws(FileLineDiagnostic) {
        switch try value.requireString("pull_policy").lowercased() {
        case "always": workload.pulling = .always
        case "never": workload.pulling = .never
        case "build": workload.pulling = .builds
        case "missing", "if_not_present": break
        case "daily", "weekly":
            addFinding(.otherwise("the image is pulled once; mesh apply --pull pulls it again"))
        case let text where text.hasPrefix("every_"):
            addFinding(.otherwise("the image is pulled once; mesh apply --pull pulls it again"))
        case let text:
            throw value.errorAtLocation(
                "unknown pull_policy \"\(text)\"", fix: "use always, missing, never or build")
        }
    }

    mutating func readCommand(_ value: ComposeValue) throws(FileLineDiagnostic) {
        configuration.command = try commandArguments(value, "command")
    }

    mutating func readEntrypoint(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let words = try commandArguments(value, "entrypoint")
        // An empty entrypoint clears the image's entrypoint.
        configuration.image.entrypoint = words.isEmpty && !value.isNull ? [""] : words
    }

    /// Returns a command's arguments. A list is used as it is, and a string is split into words as docker compose splits it.
    private mutating func commandArguments(_ value: ComposeValue, _ key: String) throws(FileLineDiagnostic)
        -> [String]
    {
        guard value.text != nil else { return try value.requireStrings(key) }
        let text = try value.requireString(key)
        guard let command = ComposeCommandSplitter(text) else {
            throw value.errorAtLocation(
                "unterminated quote in \(key)", fix: "add the closing quote, or use a list of arguments")
        }
        if let sign = command.firstOperator {
            addFinding(
                .otherwise(
                    "not run by a shell, so \(sign) is passed literally; use [sh, -c, \"…\"] for a shell"))
        }
        return command.words
    }

    // MARK: Variables

    mutating func readEnvironment(_ value: ComposeValue) throws(FileLineDiagnostic) {
        var variables: [String] = []
        var own: [String: String] = [:]
        for entry in try value.keyValueEntries() {
            let text =
                entry.value.isNull
                ? project.variable(entry.key, referencedBy: entry.value)
                : try ComposeServiceParser.environmentValue(of: entry)
            if text == nil, entry.key.contains(":") {
                addFinding(
                    .otherwise(
                        "\"\(entry.key.prefix { $0 != ":" }.prefix(80)):…\" has no = in it, and sets nothing: write NAME=value"
                    ),
                    at: entry.line)
            }
            own[entry.key] = text
            variables.append(text.map { "\(entry.key)=\($0)" } ?? entry.key)
        }
        try setEnvironment(try envFileVariables(serviceEnvironment: own) + variables, value)
    }

    /// Returns a variable's value. Lowercases an unquoted boolean such as `True`, as Docker does.
    private static func environmentValue(of entry: ComposeValue.Entry) throws(FileLineDiagnostic) -> String {
        let text = try entry.value.requireString(entry.key)
        guard case .text(_, isPlain: true) = entry.value.content,
            ["True", "TRUE", "False", "FALSE"].contains(text)
        else { return text }
        return text.lowercased()
    }

    private mutating func setEnvironment(_ variables: [String], _ value: ComposeValue)
        throws(FileLineDiagnostic)
    {
        let variables = variables.lastOfEachName
        for variable in variables {
            _ = try value.withSourceLocation { () throws(ConfigurationError) in
                try ConfigurationGrammar.parseEnvironmentVariable(variable)
            }
        }
        configuration.image.environment = variables
    }

    /// Reads `env_file` if the service has no `environment`. Otherwise `readEnvironment` reads both.
    mutating func readEnvFiles(_ value: ComposeValue) throws(FileLineDiagnostic) {
        guard self.value["environment"] == nil else { return }
        try setEnvironment(try envFileVariables(serviceEnvironment: [:]), value)
    }

    /// Returns the variables from the service's `env_file` entries.
    ///
    /// - Parameter own: the service's `environment`, whose variables the files may refer to.
    private mutating func envFileVariables(serviceEnvironment own: [String: String])
        throws(FileLineDiagnostic)
        -> [String]
    {
        var variables: [String] = []
        var earlier: [String: String] = [:]
        let known: (String) -> String? = project.variable
        var missing: [FileLineDiagnostic] = []
        for item in ComposeMerge.removingDuplicates(value["env_file"]?.items ?? [], forKey: "env_file") {
            let name = try (item["path"] ?? item).requireString("env_file")
            let path = item.source.absolutePath(name, home: readerContext.home)
            guard let text = try readerContext.read(path) else {
                if try item["required"]?.requireBoolean("required") == false { continue }
                throw item.errorAtLocation(
                    "cannot read env_file \(path)", fix: "create it, or set required: false")
            }
            let isRaw = item["format"]?.text == "raw"
            let found: [DotEnv.Variable]
            do throws(FileLineDiagnostic) {
                found = try DotEnv.parse(
                    text, isRaw: isRaw, outer: { known($0) ?? own[$0] }, earlier: earlier,
                    missed: { missing.append(FileLineDiagnostic($0.line, $0.error, file: path)) })
            } catch { throw FileLineDiagnostic(error.line, error.error, file: path) }
            for variable in found {
                guard let text = variable.value ?? known(variable.name) else { continue }
                earlier[variable.name] = text
                variables.append("\(variable.name)=\(text)")
            }
        }
        for note in missing {
            addFinding(.otherwise("\(note.file ?? ""):\(note.line): \(note.error)"))
        }
        return variables
    }

    mutating func readWorkingDirectory(_ value: ComposeValue) throws(FileLineDiagnostic) {
        configuration.image.directory = try value.requireString("working_dir")
    }

    mutating func readUser(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let text = try value.requireString("user")
        // Ignore `:`, which `${UID}:${GID}` expands to if neither variable is set.
        guard !text.isEmpty, text != ":" else { return }
        configuration.user = try value.withSourceLocation { () throws(ConfigurationError) in
            try WorkloadConfiguration.User(parsing: text)
        }
    }

    mutating func readHostName(_ value: ComposeValue) throws(FileLineDiagnostic) {
        let text = try value.requireString("hostname")
        configuration.image.hostName = try value.withSourceLocation { () throws(ConfigurationError) in
            try ConfigurationGrammar.parseHostName(text)
        }
    }

    // MARK: Keys under `x-mesh`

    mutating func readMeshExtension(_ value: ComposeValue) throws(FileLineDiagnostic) {
        if case .list = value.content {
            throw value.errorAtLocation("x-mesh must be a mapping, not a list", fix: "remove the dashes")
        }
        let closed: Set<String> = ["mesh", "workload", "namespace", "command", "programs", "ends"]
        let known = ConfigurationKey.all.filter { !closed.contains($0.name) }
        for entry in value.entries where entry.key != "state" {
            guard let key = known.first(where: { $0.name == entry.key }), key.form != .command,
                key.form != .health || key.name == "ready"
            else {
                let near = SpellingSuggestion.closestMatch(to: entry.key, in: known.map(\.name) + ["state"])
                throw entry.value.errorAtLocation(
                    "x-mesh has no key \(entry.key)",
                    fix: near.map { "did you mean \($0)?" } ?? "see docs/reference/config.md for valid keys")
            }
            try readMeshKey(key, entry.value)
        }
        assignDefaultSitePorts()
        if let state = value["state"] { try readStateStoreSetting(state) }
    }

    /// Reads one `x-mesh` key into the configuration, replacing any value derived from standard compose keys.
    mutating func readMeshKey(_ key: ConfigurationKey, _ value: ComposeValue) throws(FileLineDiagnostic) {
        let own = WorkloadNameContext(
            namespace: configuration.workload.namespace, trustDomain: host.trustDomain)
        var fresh = WorkloadConfiguration(workload: configuration.workload)
        for text in key.mergingHostNamesIntoOneEntry(try ComposeServiceParser.meshKeyStrings(value, of: key))
        {
            try value.withSourceLocation { () throws(ConfigurationError) in try key.read(text, own, &fresh) }
        }
        if let note = noteOnEntriesReplaced(by: fresh, key: key.name) {
            addFinding(.otherwise(note), at: value.line)
        }
        key.copy(fresh, &configuration)
    }

    private static func meshKeyStrings(_ value: ComposeValue, of key: ConfigurationKey)
        throws(FileLineDiagnostic)
        -> [String]
    {
        if key.form == .sites { return try siteEntryStrings(value) }
        if key.form == .ports || key.form == .callers {
            return try entriesInCommandLineSyntax(value, of: key)
        }
        guard key.isList else { return [try value.requireString(key.name)] }
        guard key.form == .pairs, value.text == nil else {
            return try value.requireStrings(key.name, separator: key.entrySeparator)
        }
        var texts: [String] = []
        for entry in try value.keyValueEntries() {
            texts.append("\(entry.key)=\(try entry.value.requireString(entry.key))")
        }
        return texts
    }
}
