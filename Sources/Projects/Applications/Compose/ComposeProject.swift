// A compose project's files merged into one tree, with variables substituted and `include`, `extends` and overrides resolved.

import Primitives
import Workloads

package struct ComposeProject: Sendable {
    /// The external inputs needed to load a compose project.
    package struct LoadingInputs {
        /// The variables of the shell and of `.env`; the shell's take precedence.
        package var variables: [String: String]
        /// Notes about the variables that `.env` refers to but that aren't set.
        package var missing: [FileLineDiagnostic] = []
        /// The enabled profiles. `*` enables all.
        package var profiles: Set<String>
        /// The project name that the user gave, which overrides the files'.
        package var name: String?
        /// The project's names in mesh and docker (`ComposeProjectIdentity`), once they are known. If set, this overrides `name`.
        @Boxed package var identity: ComposeProjectIdentity?
        package var home: String
        /// Parses a file into one tree per YAML document. Later documents override earlier ones.
        package var tree: (ComposeSourceFile) throws(FileLineDiagnostic) -> [ComposeValue]
        /// Returns a file's text, or nil if the file doesn't exist.
        package var read: (String) throws(FileLineDiagnostic) -> String?
        /// Returns the command that decrypts a file, or nil if the file isn't encrypted.
        package var decryption: (String) -> SecretCommand? = { _ in nil }

        package var overrides = ComposeOverrides()

        /// Called with the name of each variable that the files refer to.
        package var noteUse: @Sendable (String) -> Void = { _ in }

        package init(
            variables: [String: String] = [:], profiles: Set<String> = [], name: String? = nil,
            home: String = "/",
            tree: @escaping (ComposeSourceFile) throws(FileLineDiagnostic) -> [ComposeValue],
            read: @escaping (String) throws(FileLineDiagnostic) -> String?
        ) {
            self.variables = variables
            self.profiles = profiles
            self.name = name
            self.home = home
            self.tree = tree
            self.read = read
        }
    }

    package struct ResolvedProjectName {
        package let text: String
        /// Whether the name was specified, as opposed to taken from the project's directory.
        package let isExplicit: Bool

        package init(_ text: String, isExplicit: Bool) {
            self.text = text
            self.isExplicit = isExplicit
        }
    }

    @Boxed package private(set) var identity: ComposeProjectIdentity
    package var name: String { identity.writtenName }
    package let directory: String
    /// The merged contents of all files.
    package let root: ComposeValue
    /// A note for each variable that the files refer to but that isn't set. Each note points to the variable's first use.
    package let missing: [FileLineDiagnostic]
    let profiles: Set<String>
    let variables: [String: String]
    private let noteUse: @Sendable (String) -> Void
    /// The variables of included projects, keyed by file path.
    private let includedVariables: [String: [String: String]]
    /// The names of the services generated from `pre_start` steps.
    let steps: Set<String>
    /// The services that any `volumes_from` refers to, regardless of profile.
    let volumeSources: Set<String>

    /// - Parameters:
    ///   - paths: the absolute paths of the compose files. Later files override earlier ones.
    ///   - directory: the project's directory, against which relative paths in all these files are resolved.
    package init(_ paths: [String], directory: String, _ readerContext: LoadingInputs)
        throws(FileLineDiagnostic)
    {
        var loader = ComposeFileLoader(readerContext)
        let trees = try loader.parseFiles(paths, directory: directory)
        let identity: ComposeProjectIdentity =
            if let known = readerContext.identity { known } else {
                ComposeProjectIdentity(
                    writtenName: try loader.projectName(in: trees, directory: directory).text)
            }
        let named: String = identity.writtenName
        loader.writtenName = named
        loader.variables["COMPOSE_PROJECT_NAME"] = ComposeProjectIdentity.normalized(named)
        let joined: ComposeValue = try readerContext.overrides.applied(
            to: try loader.mergedTree(trees), of: identity)
        let (root, steps) = try PreStartStepExpander.addingPreStartStepsAsServices(
            to: joined.resolvingContainerNames(ofProject: ComposeProjectIdentity.normalized(named)))
        // Validate `profiles` now. An invalid value could leave its service without profiles, and the service would then always start.
        for service in root["services"]?.entries ?? [] {
            _ = try service.value["profiles"]?.requireStrings("profiles")
        }
        self.identity = identity
        self.directory = directory
        self.root = root
        profiles = readerContext.profiles.union(readerContext.overrides.profilesOfNamedServices(in: root))
        variables = loader.variables
        noteUse = readerContext.noteUse
        includedVariables = loader.includedVariables
        self.steps = steps
        let sources = (root["services"]?.entries ?? []).flatMap { $0.value["volumes_from"]?.items ?? [] }
        volumeSources = Set(sources.compactMap { $0.text.map { String($0.prefix { $0 != ":" }) } })
        missing =
            readerContext.missing
            + loader.missing.values.sorted { ($0.file ?? "", $0.line) < ($1.file ?? "", $1.line) }
    }

    /// Determines the project's name without loading the rest of the project.
    package static func projectName(
        ofFiles paths: [String], directory: String, _ readerContext: LoadingInputs
    )
        throws(FileLineDiagnostic) -> ResolvedProjectName
    {
        var loader = ComposeFileLoader(readerContext)
        return try loader.projectName(
            in: try loader.parseFiles(paths, directory: directory), directory: directory)
    }

    /// Looks up a variable that `value` refers to by bare name. For a file of an included project, also consults that project's `.env`.
    func variable(_ name: String, referencedBy value: ComposeValue) -> String? {
        variable(name) ?? includedVariables[value.source.path]?[name]
    }

    func variable(_ name: String) -> String? {
        noteUse(name)
        return variables[name]
    }

    /// The enabled services, in file order.
    var services: [ComposeValue.Entry] { (root["services"]?.entries ?? []).filter(isEnabled) }

    /// Returns whether a service is configured with zero instances, as in `replicas: ${MIGRATE:-0}`.
    func hasZeroReplicas(_ name: String) -> Bool {
        let service = root["services"]?[name]
        return (service?["deploy"]?["replicas"] ?? service?["scale"])?.text == "0"
    }

    package func isEnabled(_ service: ComposeValue.Entry) -> Bool {
        let wanted = service.value["profiles"]?.items.compactMap(\.text) ?? []
        return wanted.isEmpty || profiles.contains("*") || wanted.contains(where: profiles.contains)
    }
}

// MARK: - Loading

private struct ComposeFileLoader {
    let readerContext: ComposeProject.LoadingInputs
    var variables: [String: String]
    var missing: [String: FileLineDiagnostic] = [:]
    var includedVariables: [String: [String: String]] = [:]
    /// The project's name before it was normalized.
    var writtenName = ""
    private var known: [String: [ComposeValue]] = [:]
    /// The cached files that `extends` refers to, with their variables substituted.
    private var bases: [String: ComposeValue] = [:]
    private var inclusions = 0

    init(_ readerContext: ComposeProject.LoadingInputs) {
        self.readerContext = readerContext
        variables = readerContext.variables
    }

    mutating func parseFiles(_ paths: [String], directory: String) throws(FileLineDiagnostic)
        -> [ComposeValue]
    {
        var trees: [ComposeValue] = []
        for path in paths { trees += try parseDocuments(ComposeSourceFile(path: path, directory: directory)) }
        return trees
    }

    private mutating func parseDocuments(_ source: ComposeSourceFile) throws(FileLineDiagnostic)
        -> [ComposeValue]
    {
        let key = "\(source.path) \(source.directory)"
        if let trees = known[key] { return trees }
        guard known.count < Limits.composeFilesMaximum else {
            throw FileLineDiagnostic(
                1,
                ConfigurationError(
                    "the project has more than \(Limits.composeFilesMaximum) files",
                    fix: "check for files that include each other, or merge some files"), file: source.path)
        }
        let trees = try readerContext.tree(source)
        for tree in trees {
            guard case .mapping = tree.content else {
                throw tree.errorAtLocation(
                    "the file must contain a mapping, but contains \(tree.diagnosticDescription)",
                    fix: "start it with \"services:\"")
            }
        }
        known[key] = trees
        return trees
    }

    /// Returns the project's name by compose's precedence: the user's option, `COMPOSE_PROJECT_NAME`, the last file with a
    /// `name`, the directory's name.
    func projectName(in trees: [ComposeValue], directory: String) throws(FileLineDiagnostic)
        -> ComposeProject.ResolvedProjectName
    {
        if let name = readerContext.name ?? variables["COMPOSE_PROJECT_NAME"], !name.isEmpty {
            return ComposeProject.ResolvedProjectName(name, isExplicit: true)
        }
        for tree in trees.reversed() {
            guard let value = tree["name"], let text = value.text, !text.isEmpty else { continue }
            let interpolation = VariableInterpolator(value: lookup, missed: { _ in })
            let name = try value.withSourceLocation { () throws(ConfigurationError) in
                try interpolation.expand(text)
            }
            if !name.isEmpty { return ComposeProject.ResolvedProjectName(name, isExplicit: true) }
        }
        return ComposeProject.ResolvedProjectName(
            directory.split(separator: "/").last.map(String.init) ?? "default", isExplicit: false)
    }

    /// Resolves and merges `trees` into one tree.
    ///
    /// - Parameter including: the chain of files that included these trees, for detecting cycles.
    mutating func mergedTree(_ trees: [ComposeValue], including: [String] = []) throws(FileLineDiagnostic)
        -> ComposeValue
    {
        var whole: ComposeValue?
        for tree in trees {
            var value = try interpolated(file: tree)
            if let included = value["include"] {
                value = try ComposeMerge.merged(
                    try self.loadIncludes(included, including + [tree.source.path]), value)
            }
            value = try resolvingExtends(value, earlierFiles: whole)
            if let base = whole { value = try ComposeMerge.merged(base, value) }
            whole = ComposeMerge.strippingMergeTags(value)
        }
        guard let whole else {
            throw FileLineDiagnostic(1, "no compose file was given", fix: "specify a file")
        }
        return whole
    }

    // MARK: Variables

    /// A function that returns a variable's current value, and reports the variable as used.
    private var lookup: (String) -> String? {
        { [variables, noteUse = readerContext.noteUse] name in
            noteUse(name)
            return variables[name]
        }
    }

    /// Substitutes the variables in a file. Under `volumes:`, `COMPOSE_PROJECT_NAME` expands to the project's name as written
    /// instead of the normalized name, because the volumes' data is stored under that spelling.
    private mutating func interpolated(file tree: ComposeValue) throws(FileLineDiagnostic) -> ComposeValue {
        let value = try interpolated(tree)
        let name = variables["COMPOSE_PROJECT_NAME"]
        guard name != writtenName, let volumes = tree["volumes"] else { return value }
        variables["COMPOSE_PROJECT_NAME"] = writtenName
        defer { variables["COMPOSE_PROJECT_NAME"] = name }
        return value.settingEntry("volumes", to: try interpolated(volumes))
    }

    private mutating func interpolated(_ value: ComposeValue) throws(FileLineDiagnostic) -> ComposeValue {
        switch value.content {
        case .null: return value
        case .text(let text, let isPlain):
            guard text.utf8.contains(UInt8(ascii: "$")) else { return value }
            var missed: [String] = []
            let interpolation = VariableInterpolator(value: lookup, missed: { missed.append($0) })
            let expanded = try value.withSourceLocation { () throws(ConfigurationError) in
                try interpolation.expand(text)
            }
            for name in missed where missing[name] == nil {
                missing[name] = value.errorAtLocation(
                    "the variable \(name) isn't set, and has no default",
                    fix: "set \(name)=… in .env next to the file, or write $$ for a literal $")
            }
            // Treat a substituted value as a string, even if it looks like another type.
            return value.withContent(.text(expanded, isPlain: isPlain && expanded == text))
        case .list(let items):
            var found: [ComposeValue] = []
            for item in items { found.append(try interpolated(item)) }
            return value.withContent(.list(found))
        case .mapping(let entries):
            var found: [ComposeValue.Entry] = []
            for entry in entries {
                found.append(.init(key: entry.key, line: entry.line, value: try interpolated(entry.value)))
            }
            return value.withContent(.mapping(found))
        }
    }

    // MARK: Resolving `extends`

    /// Returns `tree` with each service merged with the service that it extends.
    private mutating func resolvingExtends(
        _ tree: ComposeValue, earlierFiles earlier: ComposeValue?
    ) throws(FileLineDiagnostic) -> ComposeValue {
        guard let services = tree["services"], case .mapping(let entries) = services.content,
            entries.contains(where: { $0.value["extends"] != nil })
        else { return tree }
        var found: [ComposeValue.Entry] = []
        for entry in entries {
            found.append(
                .init(
                    key: entry.key, line: entry.line,
                    value: try resolvingExtends(entry, in: tree, earlierFiles: earlier, chain: [])))
        }
        return tree.settingEntry("services", to: services.withContent(.mapping(found)))
    }

    /// Loads a file that `extends` refers to, and merges all its YAML documents.
    private mutating func loadExtendedFile(at path: String, _ file: ComposeValue) throws(FileLineDiagnostic)
        -> ComposeValue
    {
        if let tree = bases[path] { return tree }
        let directory = String(path[..<(path.lastIndex(of: "/") ?? path.startIndex)])
        let trees: [ComposeValue]
        do throws(FileLineDiagnostic) {
            trees = try parseDocuments(
                ComposeSourceFile(path: path, directory: directory.isEmpty ? "/" : directory))
        } catch {
            throw error.file == path ? error : file.attachingSourceLocation(to: error.error)
        }
        var whole = file.withContent(.null)
        for tree in trees {
            whole = try ComposeMerge.merged(ComposeMerge.strippingMergeTags(whole), try interpolated(tree))
        }
        bases[path] = whole
        return whole
    }

    /// Returns `service` merged with the service that it extends.
    ///
    /// - Parameter way: the chain of services that led here, for detecting cycles.
    private mutating func resolvingExtends(
        _ service: ComposeValue.Entry, in tree: ComposeValue, earlierFiles earlier: ComposeValue?,
        chain way: [String]
    ) throws(FileLineDiagnostic) -> ComposeValue {
        guard let order = service.value["extends"], order.joining != .reset else { return service.value }
        let base = try (order["service"] ?? order).requireString("extends")
        var other = tree
        var path = tree.source.path
        if let file = order["file"] {
            path = file.source.absolutePath(try file.requireString("file"), home: readerContext.home)
            if path != tree.source.path { other = try self.loadExtendedFile(at: path, file) }
        }
        let step = "\(path) \(base)"
        guard way.count < Limits.composeFilesMaximum, !way.contains(step),
            !(way.isEmpty && path == tree.source.path && base == service.key)
        else {
            throw order.errorAtLocation("\(base) extends itself", fix: "remove one extends from the cycle")
        }
        let found =
            other["services"]?.entry(named: base)
            ?? (path == tree.source.path ? earlier?["services"]?.entry(named: base) : nil)
        guard let found else {
            throw order.errorAtLocation(
                "there is no service \"\(base)\" in \(path)", fix: "use a service from that file")
        }
        let whole = try resolvingExtends(found, in: other, earlierFiles: earlier, chain: way + [step])
        // `extends` is resolved now, so drop the key.
        let own = service.value.settingEntry("extends", to: nil)
        return try ComposeMerge.merged(
            ComposeMerge.strippingMergeTags(whole), own, at: ["services", service.key])
    }

    // MARK: Resolving `include`

    private mutating func loadIncludes(
        _ value: ComposeValue, _ including: [String]
    ) throws(FileLineDiagnostic) -> ComposeValue {
        var whole = value.withContent(.mapping([]))
        for item in value.items {
            let paths = try (item["path"] ?? item).requireStrings("include")
            let files = paths.map { item.source.absolutePath($0, home: readerContext.home) }
            guard let first = files.first else {
                throw item.errorAtLocation("include has no path", fix: "add path: FILE")
            }
            if let again = files.first(where: including.contains) {
                throw item.errorAtLocation(
                    "\(again) includes itself", fix: "remove one include from the cycle")
            }
            var directory = String(first[..<(first.lastIndex(of: "/") ?? first.startIndex)])
            if let given = item["project_directory"] {
                directory = item.source.absolutePath(
                    try given.requireString("project_directory"), home: readerContext.home)
            }
            inclusions += 1
            guard inclusions <= Limits.composeInclusionsMaximum else {
                throw item.errorAtLocation(
                    "files are included more than \(Limits.composeInclusionsMaximum) times",
                    fix: "include each file only once")
            }
            let outer = (variables, bases)
            defer { (variables, bases) = outer }
            bases = [:]
            try readIncludedEnvFiles(of: item, directory: directory)
            for file in files { includedVariables[file] = variables }
            let part = try mergedTree(try parseFiles(files, directory: directory), including: including)
            whole = try ComposeMerge.mergingIncludedProject(part, into: whole)
        }
        return whole
    }

    /// Reads an included project's `.env`; existing variables take precedence.
    private mutating func readIncludedEnvFiles(of item: ComposeValue, directory: String)
        throws(FileLineDiagnostic)
    {
        var files = [directory + "/.env"]
        if let given = item["env_file"] {
            let names = try given.requireStrings("env_file")
            files = names.map { (name: String) -> String in
                item.source.absolutePath(name, home: readerContext.home)
            }
        }
        var own: [String: String] = [:]
        for path in files {
            guard let text = try readerContext.read(path) else {
                if item["env_file"] == nil { continue }
                throw item.errorAtLocation(
                    "cannot read env_file \(path)", fix: "create it, or correct the path")
            }
            do throws(FileLineDiagnostic) {
                for variable in try DotEnv.parse(text, outer: lookup, earlier: own) {
                    own[variable.name] = variable.value ?? own[variable.name]
                }
            } catch { throw FileLineDiagnostic(error.line, error.error, file: path) }
        }
        variables.merge(own) { outer, _ in outer }
    }
}
