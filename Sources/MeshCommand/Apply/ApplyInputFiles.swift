// Reads the files and directories given to `mesh apply`, and collects the workloads that they define.
//
// A file's type is recognized by its content, such as `mesh: 1` or a [Service] section; a Procfile by its name alone. In a
// directory, only files whose names suggest a supported type are read.

import Applications
import ConfigFiles
import Deployments
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

struct ApplyInputFiles {
    private(set) var workloads: [WorkloadToApply] = []
    /// The files found in a directory that have a supported name but define no workload.
    private(set) var skipped: [String] = []
    /// The compose project among the files, if any.
    @Boxed private(set) var compose: LoadedComposeProject?
    /// The Kubernetes manifests among the files, if any.
    private(set) var manifests: LoadedManifests?

    private(set) var alerts: AlertSettingsToApply?
    /// Warnings about replication, backup and failover settings that don't cover all of a service's data, and about `egress`
    /// entries that have no effect. See `recordIneffectiveSettings`.
    private(set) var gaps: [FileLineDiagnostic] = []

    private(set) var mounts = MountRoleAssignment()
    /// The line numbers of the `egress` entries in each mesh config file, by path.
    private var egressLines: [String: [Int]] = [:]
    private var dataWarnings: [String] = []
    private let trustDomain: String?
    /// The `PATH` in which the workloads' programs must exist, or nil if they will run on another host.
    private let searchPath: String?

    /// Reads all files. If any is invalid, nothing is applied.
    ///
    /// - Parameters:
    ///   - paths: the files and directories to read. If empty, the compose project that contains the current directory.
    ///   - directories: where the specs of managed workloads are stored.
    ///   - runsCommands: whether to run the commands that produce secrets.
    init(
        _ paths: [String], trustDomain: String?,
        selection: ComposeCommandLineOptions = ComposeCommandLineOptions(),
        directories: MeshPaths = .current(), runsCommands: Bool = false, isForOtherHost: Bool = false
    ) throws {
        self.trustDomain = trustDomain
        searchPath = isForOtherHost ? nil : getenv("PATH").map { String(cString: $0) } ?? ""
        var composed = [String]()
        var grouped = [String]()
        for path in try ComposeProjectFiles.filesToApply(paths, selection).map(SystemdUnitSearch.path) {
            if let (template, unit) = ApplyInputFiles.systemdTemplate(forUnit: path) {
                try addFile(template, sourcePath: unit)
                continue
            }
            // Keep the path with its symbolic links unresolved, because a compose project is named after the path as typed.
            let typed: String = SymlinkPreservingPath.absolute(path)
            let real = try ApplyInputFiles.realPath(FileStatus(typed) == nil ? path : typed)
            guard FileStatus(real)?.isDirectory == true else {
                let bytes = try ConfigurationCompiler.readFile(real, atMost: Limits.composeFileBytesMaximum)
                if !composed.isEmpty, ComposeProjectFiles.containsOnlyComments(bytes) { continue }
                if ComposeProjectFiles.isComposeFile(bytes, path: real)
                    || !composed.isEmpty && ComposeProjectFiles.looksLikeOverrideFile(bytes)
                {
                    composed.append(typed)
                } else if LoadedManifests.isManifest(bytes) {
                    grouped.append(real)
                } else {
                    try addFile(real, sourcePath: real, displayName: path)
                }
                continue
            }
            let before = workloads.count + composed.count + grouped.count + (alerts == nil ? 0 : 1)
            // Ignore the compose file if there is a Procfile. Both describe the same application, and the Procfile needs no containers.
            let project =
                FileStatus(real + "/Procfile") == nil ? ComposeProjectFiles.composeFile(in: typed) : nil
            if let project { composed.append(project) }
            for name in FileBytes.entryNames(inDirectory: real) where ApplyInputFiles.hasSupportedName(name) {
                if project != nil, ComposeProjectFiles.isDefaultFileName(name) { continue }
                let file = "\(real)/\(name)"
                guard FileStatus(file)?.isDirectory == false else { continue }
                if LoadedManifests.isManifest(path: file) {
                    grouped.append(file)
                } else {
                    try addFile(file, sourcePath: file, isDiscovered: true)
                }
            }
            guard workloads.count + composed.count + grouped.count + (alerts == nil ? 0 : 1) > before else {
                throw CommandError(
                    "no file in the directory \(path) defines a workload",
                    fix: "specify a file, or add \"mesh: 1\" at the top of a config file", exitCode: 2)
            }
        }
        for file in composed { try AlertsFile.rejectAlerts(inCompose: file) }
        if !composed.isEmpty {
            let project = try LoadedComposeProject(
                composed, selection, isSearched: paths.isEmpty && selection.file.isEmpty,
                trustDomain: trustDomain, directories: directories, runsCommands: runsCommands)
            addWorkloads(project.workloads)
            compose = project
        }
        if !grouped.isEmpty {
            let found = try LoadedManifests(
                grouped, namespace: selection.projectName ?? "default", trustDomain: trustDomain,
                directories: directories)
            addWorkloads(found.workloads)
            manifests = found
        }
        try rejectDuplicateNames()
    }

    private mutating func addWorkloads(_ found: [WorkloadToApply]) {
        workloads += found.map { workload in
            var workload = workload
            workload.spec.inheritedEnvironment = ApplyInputFiles.inheritedEnvironment()
            return workload
        }
    }

    /// Returns the workloads of the given compose services, or all workloads if `services` is empty.
    ///
    /// - Parameter withNeeds: whether to include their dependencies.
    func workloads(of services: [String], withNeeds: Bool) throws(CommandError) -> [WorkloadToApply] {
        guard !services.isEmpty else { return workloads }
        var rest: [WorkloadName] = []
        for name in services {
            guard
                let found = workloads.first(where: {
                    $0.compose?.services.contains { $0.service == name } == true
                })
            else {
                let known: [String] = workloads.compactMap(\.compose).flatMap(\.services).map(\.service)
                throw CommandError(
                    "there is no service \(name), or its profile is not enabled",
                    fix: "use one of: \(known.joined(separator: ", ")); to specify a file, use -f",
                    exitCode: 64)
            }
            rest.append(found.spec.workload)
        }
        return withNeeds
            ? self.workloadsWithDependencies(named: rest)
            : workloads.filter { rest.contains($0.spec.workload) }
    }

    /// Returns the named workloads and their transitive dependencies.
    func workloadsWithDependencies(named names: [WorkloadName]) -> [WorkloadToApply] {
        var (rest, chosen): ([WorkloadName], Set<WorkloadName>) = (names, [])
        while let name = rest.popLast() {
            guard chosen.insert(name).inserted else { continue }
            rest += workloads.first { $0.spec.workload == name }?.configuration.needs.map(\.workload) ?? []
        }
        return workloads.filter { chosen.contains($0.spec.workload) }
    }

    private static func hasSupportedName(_ name: String) -> Bool {
        name == "Procfile" || [".yaml", ".yml", ".service"].contains { name.hasSuffix($0) }
    }

    /// If `path` names an instance of a systemd template and has no file of its own, returns the resolved paths of the template
    /// and the unit. For example, `postgresql@15-main.service` is read from `postgresql@.service`.
    private static func systemdTemplate(forUnit path: String) -> (template: String, unit: String)? {
        guard path.hasSuffix(".service"), FileStatus(path) == nil, let at = path.lastIndex(of: "@") else {
            return nil
        }
        let template = path[...at] + ".service"
        return (try? realPath(String(template))).map { real in
            let name = path[(path.lastIndex(of: "/").map(path.index(after:)) ?? path.startIndex)...]
            return (real, String(real[...(real.lastIndex(of: "/") ?? real.startIndex)] + name))
        }
    }

    // MARK: Reading a single file

    /// Reads a file, and adds the workloads or alerts that it defines.
    ///
    /// - Parameters:
    ///   - source: the path to record as the source, which differs from `path` for an instance of a systemd template.
    ///   - name: the path as the user typed it.
    ///   - isFound: whether the file was found by scanning a directory, and so may be unrelated to mesh.
    private mutating func addFile(
        _ path: String, sourcePath source: String, displayName name: String? = nil,
        isDiscovered isFound: Bool = false
    ) throws {
        var bytes = try ConfigurationCompiler.readFile(path)
        // Decrypt only files that contain the key `mesh`, which SOPS leaves readable. Other encrypted files in a directory aren't
        // needed.
        if bytes.contains("mesh: ".utf8) { bytes = try SOPSFile.decryptIfNeeded(bytes, at: path) }
        let directory = String(source[..<(source.lastIndex(of: "/") ?? source.startIndex)])
        if bytes.contains("alerts".utf8), ConfigurationFileKind(bytes) == .alerts,
            !isFound || bytes.contains("mesh:".utf8)
        {
            return try addAlerts(bytes, from: source)
        }
        let isOurs = ApplyInputFiles.isMeshWorkloadConfig(bytes)
        let found: [WorkloadToApply]
        if !isOurs,
            let others = try ProgramFileConverter(
                path: source, name: name, directory: directory.isEmpty ? "/" : directory
            )
            .parseWorkloads(bytes)
        {
            found = others
        } else if isOurs || !isFound {
            found = [try compileWorkload(bytes, path: source, directory: directory.isEmpty ? "/" : directory)]
        } else {
            skipped.append(path)
            return
        }
        for var workload in found {
            try requireProgramExists(workload)
            workload.spec.inheritedEnvironment = ApplyInputFiles.inheritedEnvironment()
            workloads.append(workload)
        }
    }

    private mutating func addAlerts(_ bytes: [UInt8], from source: String) throws {
        if let other = alerts?.source, other != source {
            throw CommandError(
                "\(other) and \(source) both define alerts", fix: "put all receivers into one file",
                exitCode: 2
            )
        }
        alerts = AlertSettingsToApply(source: source, receivers: try AlertsFile.compile(bytes, file: source))
    }

    /// Returns whether the file is a mesh workload config. Such a file starts with the key `mesh`, and is not another kind of
    /// config, such as a node's.
    private static func isMeshWorkloadConfig(_ bytes: [UInt8]) -> Bool {
        guard let text = try? TextFileNormalizer.convertToUTF8(bytes) else { return false }
        let first = String(decoding: text, as: UTF8.self).lines.first {
            $0.contains { !$0.isWhitespace } && !$0.hasPrefix("#") && !$0.hasPrefix("---")
        }
        return first?.hasPrefix("mesh:") == true && ConfigurationFileKind(bytes) == .workload
    }

    private mutating func compileWorkload(_ bytes: [UInt8], path: String, directory: String) throws
        -> WorkloadToApply
    {
        guard ConfigurationFileKind(bytes) != .policy else {
            throw CommandError("\(path) is a policy", fix: "use mesh policy apply \(path)", exitCode: 2)
        }
        let compiled = try ConfigurationCompiler.compile(bytes, file: path, trustDomain: trustDomain)
        guard
            !compiled.configuration.command.isEmpty || !compiled.configuration.programs.isEmpty
                || !compiled.configuration.image.name.isEmpty
        else {
            throw ConfigurationFailure(
                file: path,
                problems: [
                    ConfigurationProblem(
                        line: 1, "the file has no command for mesh apply to start",
                        fix: "add \"command: [PROGRAM, ARGUMENT]\"")
                ])
        }
        var workload = WorkloadToApply(compiled.configuration, source: path, directory: directory)
        workload.notes = compiled.notes.map { FileLineDiagnostic($0.line, $0.error, file: $0.file) }
        egressLines[path] = compiled.egressLines
        workload.isUnchecked = compiled.keys.contains("health") && compiled.configuration.health == nil
        return workload
    }

    private func requireProgramExists(_ workload: WorkloadToApply) throws(CommandError) {
        // Programs inside an image are checked at launch.
        guard workload.configuration.image.name.isEmpty else { return }
        for program in workload.configuration.programs where !program.hasImage {
            let directory = program.directory ?? ""
            try requireProgramExists(
                program.command,
                in: directory.hasPrefix("/") ? directory : "\(workload.spec.directory)/\(directory)",
                of: workload)
        }
        let words = workload.configuration.command
        if !words.isEmpty { try requireProgramExists(words, in: workload.spec.directory, of: workload) }
    }

    private func requireProgramExists(
        _ words: [String], in directory: String, of workload: WorkloadToApply
    ) throws(CommandError) {
        // If the command is wrapped in `hold --`, which supervises a program that daemonizes, check the wrapped program.
        let program = words.count > 3 && words[1...2] == ["hold", "--"] ? words[3] : words[0]
        guard let searchPath,
            ProgramSearch.findExecutable(program, directory: directory, searchPath: searchPath) == nil
        else { return }
        throw CommandError(
            "\(workload.spec.source): the program \(program) was not found"
                + (program.contains("/") ? "" : " in PATH (\(searchPath))"),
            fix: "install it, or correct its name", exitCode: 2)
    }

    /// Returns the variables that workloads inherit from this process: the search path, locale and time zone.
    private static func inheritedEnvironment() -> [String] {
        ["PATH", "LANG", "LC_ALL", "TZ"].compactMap { (name: String) -> String? in
            getenv(name).map { "\(name)=\(String(cString: $0))" }
        }
    }

    private func rejectDuplicateNames() throws(CommandError) {
        var sources: [WorkloadName: String] = [:]
        for workload in workloads {
            let name = workload.spec.workload
            if let other = sources.updateValue(workload.spec.source, forKey: name) {
                throw CommandError(
                    "\(other) and \(workload.spec.source) both define the workload \(name)",
                    fix: "change the name or namespace in one of the files", exitCode: 2)
            }
        }
    }

    /// Adds the image digests to the workloads' specs.
    ///
    /// - Parameter pulled: the workloads whose missing images are pulled.
    mutating func resolveImages(in paths: MeshPaths, pulling pulled: Set<WorkloadName>, isFresh: Bool = false)
        throws(CommandError)
    {
        for pulls in [true, false] {
            let indices: [Int] = workloads.indices.filter {
                pulled.contains(workloads[$0].spec.workload) == pulls
            }
            var chosen: [WorkloadToApply] = indices.map { workloads[$0] }
            try WorkloadImageResolver.resolveImages(
                of: &chosen, in: paths, pullsMissing: pulls, wereJustPulled: isFresh)
            for (index, workload) in zip(indices, chosen) { workloads[index] = workload }
        }
        VolumesFromImageSharing.addInheritedImageVolumes(to: &workloads, in: paths)
    }

    /// Throws if a path that the files use leads out of a writable bind mount through a symbolic link. Call this before building
    /// or running anything from the files.
    func rejectSymlinkEscapes(_ paths: MeshPaths) throws(CommandError) {
        try MountRoleAssignment.rejectSymlinkEscapes(of: workloads, compose, paths)
    }

    /// Assigns each mount its role. Volumes declared by an image are included only once the image is stored on this host.
    mutating func classifyMounts(_ paths: MeshPaths) throws(CommandError) {
        mounts = try MountRoleAssignment(&workloads, paths)
    }

    var dataSettings: [WorkloadName: VolumeDataSettings] {
        Dictionary(workloads.map { ($0.spec.workload, $0.spec.placement.data) }) { first, _ in first }
    }

    /// Records in each spec the settings that have no effect. An ignored top-level setting of a compose file is recorded in all
    /// of that file's services.
    mutating func recordIneffectiveSettings(isInDomain: Bool, paths: MeshPaths) {
        let found = DataProtectionChecks.ineffectiveSettings(
            in: workloads, isInDomain: isInDomain, paths: paths)
        let data = VolumeDataWarnings(workloads, paths)
        dataWarnings = data.lines
        let misplaced = compose?.ignoredSettings.map(\.error) ?? []
        for (index, workload) in workloads.enumerated() {
            var own: [ConfigurationError] = found[workload.spec.workload] ?? []
            if let compose, workload.spec.source == compose.source {
                own += data.missingExternalVolumes(of: workload, in: compose.plan.project)
            }
            gaps += own.map {
                FileLineDiagnostic(
                    workload.compose?.line ?? 1, $0, file: workload.compose?.file ?? workload.spec.source)
            }
            for (entry, error) in workload.configuration.egressWarnings {
                let line: Int? =
                    egressLines[workload.spec.source]?.dropFirst(entry).first ?? workload.compose?.line
                gaps.append(
                    FileLineDiagnostic(line ?? 1, error, file: workload.compose?.file ?? workload.spec.source)
                )
            }
            let all = own + (workload.spec.source == compose?.source ? misplaced : [])
            workloads[index].spec.ignoredSettings = Array(all.prefix(DataProtectionChecks.maximum))
        }
    }

    /// The warnings about ignored settings, mounts and data, one per line.
    var warnings: [String] {
        ((compose?.ignoredSettings ?? []) + gaps).map { "\($0.file ?? ""):\($0.line): warning: \($0.error)" }
            + workloads.compactMap(\.compose).flatMap(\.services).flatMap { service in
                service.warnings.map { "\(service.file):\(service.line): warning: \(service.service): \($0)" }
            } + mounts.mountRoleWarnings(dataSettings: dataSettings) + dataWarnings
    }

    private static func realPath(_ path: String) throws(CommandError) -> String {
        guard let real = realpath(path, nil) else {
            throw CommandError(
                "cannot read \(path): \(errorText(errno))", fix: "check the path", exitCode: 2)
        }
        defer { free(real) }
        return String(cString: real)
    }
}
