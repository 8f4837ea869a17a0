// Finds the files of a compose project, and supplies the compose reader with its inputs from the host: other files, environment
// variables and the user's home directory.

import Applications
import ConfigFiles
import HostSupport
import Primitives
import Workloads

package struct ComposeProjectFiles {
    /// The default names of compose files, in docker compose's search order.
    static let names = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"]

    /// The absolute paths of the project's compose files.
    let files: [String]
    let directory: String
    let inputs = ComposeReaderInputs()
    private let given: [String]
    /// Whether the files were found by searching, because the command line named none.
    private let isSearched: Bool

    /// - Parameters:
    ///   - files: absolute paths, with symbolic links unresolved.
    ///   - followsLinks: resolves symbolic links, as releases up to 0.4 did. Those releases also added the override file to a
    ///     file listed in `COMPOSE_FILE`.
    init(
        _ files: [String], _ options: ComposeCommandLineOptions, isSearched: Bool, followsLinks: Bool = false
    ) {
        func place(_ path: String) -> String { followsLinks ? FilePath.resolvingSymlinks(path) : path }
        (given, self.isSearched) = (files, isSearched)
        let placed: [String] = files.map(place)
        directory =
            options.projectDirectory.map { place(SymlinkPreservingPath.absolute($0)) }
            ?? FilePath.directory(of: placed.first ?? "/")
        let overrides: [String] =
            placed.count == 1 && options.file.isEmpty ? ComposeProjectFiles.overrideFiles(of: placed[0]) : []
        let isListed: Bool =
            !overrides.isEmpty && isSearched && !followsLinks
            && !ComposeProjectFiles.filesFromEnvironment(options).isEmpty
        self.files = placed + (isListed ? [] : overrides)
    }

    func resolvingSymlinks(options: ComposeCommandLineOptions) -> ComposeProjectFiles {
        ComposeProjectFiles(given, options, isSearched: isSearched, followsLinks: true)
    }

    package static func composeFile(in directory: String) -> String? {
        names.first { FileStatus("\(directory)/\($0)")?.isDirectory == false }.map {
            directory == "/" ? "/\($0)" : "\(directory)/\($0)"
        }
    }

    /// Returns whether `name` is a default name of a compose file or override file, which docker compose finds automatically.
    package static func isDefaultFileName(_ name: String) -> Bool {
        names.contains(name) || name.contains("compose.override.y")
    }

    /// Returns the files to apply: those on the command line, or else those in `COMPOSE_FILE`, or else the compose file in the
    /// current directory or its nearest ancestor that has one.
    package static func filesToApply(_ paths: [String], _ options: ComposeCommandLineOptions?)
        throws(CommandError)
        -> [String]
    {
        let given = paths + (options?.file ?? [])
        guard given.isEmpty else { return given }
        let selection: ComposeCommandLineOptions = options ?? ComposeCommandLineOptions()
        if case let files = filesFromEnvironment(selection), !files.isEmpty { return files }
        let here: String = ComposeEnvironment.envFileDirectoryBeforeProjectLookup(selection)
        for var directory in [here, FilePath.resolvingSymlinks(here)] {
            while true {
                if let project = composeFile(in: directory) { return [project] }
                guard directory != "/" else { break }
                directory = FilePath.directory(of: directory)
            }
        }
        throw CommandError(
            "no compose.yaml found in this directory or its parents",
            fix:
                "specify a file; mesh config export PROJECT DIRECTORY recovers the files of "
                + "a running project",
            exitCode: 64)
    }

    /// Returns the files listed in the `COMPOSE_FILE` variable.
    private static func filesFromEnvironment(_ options: ComposeCommandLineOptions) -> [String] {
        let variables: [String: String] = ComposeEnvironment.projectSelectionVariables(options)
        let separator: String = variables["COMPOSE_PATH_SEPARATOR"].flatMap { $0.isEmpty ? nil : $0 } ?? ":"
        return (variables["COMPOSE_FILE"] ?? "").split(separator: separator).map(String.init)
    }

    /// Returns the override file (such as `compose.override.yaml`) next to `path`, if it exists and `path` has a default name.
    private static func overrideFiles(of path: String) -> [String] {
        guard names.contains(where: { path.hasSuffix("/" + $0) }) else { return [] }
        let base = path[...(path.lastIndex(of: "/") ?? path.startIndex)]
        let paths = ["compose", "docker-compose"].flatMap {
            ["\(base)\($0).override.yml", "\(base)\($0).override.yaml"]
        }
        return paths.first { FileStatus($0) != nil }.map { [$0] } ?? []
    }

    /// Returns the first line that is neither blank nor a comment, or nil if there is none.
    private static func firstNonCommentLine(_ bytes: [UInt8]) -> String? {
        let lines: [ArraySlice<UInt8>] = ((try? TextFileNormalizer.convertToUTF8(bytes)) ?? bytes).split(
            separator: UInt8(ascii: "\n"))
        return lines.first { line in
            line.first { !" \t\r".utf8.contains($0) }.map { $0 != UInt8(ascii: "#") } ?? false
        }.map { String(decoding: $0, as: UTF8.self) }
    }

    /// Returns whether a file contains only comments and blank lines. Scripts pass such a file, or `/dev/null`, in place of an
    /// override file that they don't need.
    package static func containsOnlyComments(_ bytes: [UInt8]) -> Bool { firstNonCommentLine(bytes) == nil }

    /// Returns whether a file that defines no services can serve as a compose override file. The test is whether the file starts
    /// with one of compose's top-level keys.
    package static func looksLikeOverrideFile(_ bytes: [UInt8]) -> Bool {
        let keys: [String] = ["name:", "version:", "volumes:", "networks:", "secrets:", "configs:", "x-"]
        return firstNonCommentLine(bytes).map { keys.contains(where: $0.hasPrefix) } == true
            && !bytes.contains("\nmesh:".utf8)
    }

    /// Returns whether a file is a compose file, normally judging by its top-level keys. The file's name counts instead if the
    /// file can't be parsed, or mentions neither `services` nor `include`.
    package static func isComposeFile(_ bytes: [UInt8], path: String) -> Bool {
        let source = ComposeSourceFile(path: path, directory: "/")
        guard let text = try? TextFileNormalizer.convertToUTF8(bytes) else { return false }
        let words = ["services", "include"]
        guard words.contains(where: { text.contains(Array($0.utf8)) }) else {
            return names.contains { path.hasSuffix("/" + $0) }
        }
        // Check the line prefixes first, to avoid parsing a long file twice.
        let lines = text.split(separator: UInt8(ascii: "\n"))
        let has = { (word: String) in lines.contains { $0.starts(with: word.utf8) } }
        if has("services:"), !has("mesh:"), !has("apiVersion:") { return true }
        guard let root = try? ComposeYAMLParser.parseNonEmptyDocuments(bytes, source).first else {
            return names.contains { path.hasSuffix("/" + $0) } || has("services:")
        }
        return root["mesh"] == nil && root["apiVersion"] == nil && words.contains { root[$0] != nil }
    }

    // MARK: Environment and reader context

    /// Returns the sources of the project's environment variables.
    ///
    /// - Parameter followsVariables: false to choose the env files as releases up to 0.4 did; see `ComposeEnvironment`.
    func environmentSources(
        _ options: ComposeCommandLineOptions, usesCurrentEnvRules followsVariables: Bool = true,
        read: ComposeEnvironment.Reader
    )
        throws(FileLineDiagnostic) -> ComposeEnvironment
    {
        var environment = try ComposeEnvironment(options, in: directory, followsVariables: followsVariables)
        let first: String = ComposeEnvironment.envFileDirectoryBeforeProjectLookup(options)
        // The `.env` file in the command's directory overrides the project's `.env`, so treat its variables like the shell's.
        if isSearched, followsVariables, environment.namedFiles.isEmpty,
            FilePath.resolvingSymlinks(first) != FilePath.resolvingSymlinks(directory)
        {
            environment.shell.merge(try ComposeEnvironment(options, in: first).mergedVariables(read: read)) {
                $1
            }
        }
        return environment
    }

    func readerContext(
        _ options: ComposeCommandLineOptions, usesCurrentEnvRules followsVariables: Bool = true
    ) throws(FileLineDiagnostic)
        -> ComposeProject.LoadingInputs
    {
        let environment: ComposeEnvironment = try environmentSources(
            options, usesCurrentEnvRules: followsVariables, read: ComposeProjectFiles.readEnvFile)
        let (shell, inputs): ([String: String], ComposeReaderInputs) = (environment.shell, inputs)
        var missing: [FileLineDiagnostic] = []
        func read(_ path: String) throws(FileLineDiagnostic) -> String? {
            inputs.files.insert(path)
            return try ComposeProjectFiles.readEnvFile(path)
        }
        let variables: [String: String] = try environment.mergedVariables(
            read: read, used: { inputs.usedNames.insert($0) }, missed: { missing.append($0) })
        let chosen: [String] =
            options.profile.isEmpty
            ? (variables["COMPOSE_PROFILES"] ?? "").split(separator: ",").map(String.init) : options.profile
        var surroundings = ComposeProject.LoadingInputs(
            variables: variables, profiles: Set(chosen.map { $0.filter { $0 != " " } }),
            name: options.projectName,
            home: variables["HOME"] ?? "/",
            tree: { [files] (source) throws(FileLineDiagnostic) in
                inputs.files.insert(source.path)
                let key: String = "\(source.path) \(source.directory)"
                if let trees = inputs.trees[key] { return trees }
                let trees: [ComposeValue] = try ComposeProjectFiles.parseDocuments(
                    source, mayBeEmpty: files.dropFirst().contains(source.path))
                inputs.trees[key] = trees
                return trees
            }, read: read)
        surroundings.noteUse = { inputs.usedNames.insert($0) }
        if !environment.readsDefaultFile { inputs.usedNames.insert(ComposeEnvironment.disablingVariable) }
        let isFound: Bool =
            ComposeProjectFiles.names.contains { files[0].hasSuffix("/" + $0) }
            && files.dropFirst().allSatisfy(ComposeProjectFiles.overrideFiles(of: files[0]).contains)
        inputs.shell = shell
        inputs.profiles =
            options.profile.isEmpty && shell["COMPOSE_PROFILES"] == nil ? [] : surroundings.profiles
        inputs.choices = [
            ("COMPOSE_FILE", isFound ? [] : files, ":"), ("COMPOSE_ENV_FILES", environment.namedFiles, ","),
        ]
        inputs.envFiles = environment.namedFiles
        surroundings.missing = missing
        surroundings.overrides = options.overrides
        surroundings.decryption = SOPSFile.decryptionCommand(of:)
        return surroundings
    }

    private static func parseDocuments(_ source: ComposeSourceFile, mayBeEmpty: Bool)
        throws(FileLineDiagnostic)
        -> [ComposeValue]
    {
        do {
            // Reading one extra byte detects a file that is too long.
            let bytes = try FileContent.read(source.path, atMost: Limits.composeFileBytesMaximum + 1)
            if mayBeEmpty, containsOnlyComments(bytes) { return [] }
            return try ComposeYAMLParser.parseNonEmptyDocuments(
                try SOPSFile.decryptIfNeeded(bytes, at: source.path), source)
        } catch let note as FileLineDiagnostic {
            throw note
        } catch let failure as CommandError {
            throw FileLineDiagnostic(1, ConfigurationError(failure.what, fix: failure.fix), file: source.path)
        } catch {
            throw FileLineDiagnostic(
                1, ConfigurationError("\(error)", fix: "correct the file"), file: source.path)
        }
    }

    /// Returns the text of an env file, or nil if the path doesn't exist or is a directory.
    package static func readEnvFile(_ path: String) throws(FileLineDiagnostic) -> String? {
        guard FileStatus(path)?.isDirectory == false else { return nil }
        let bytes: [UInt8]
        do throws(CommandError) {
            bytes = try SOPSFile.decryptEnvFile(
                try FileContent.read(path, atMost: Limits.composeFileBytesMaximum + 1), at: path)
        } catch {
            throw FileLineDiagnostic(1, ConfigurationError(error.what, fix: error.fix), file: path)
        }
        do throws(ConfigurationProblem) {
            return try TextFileNormalizer.decodeText(bytes, atMost: Limits.composeFileBytesMaximum)
        } catch {
            throw FileLineDiagnostic(error.line, error.error, file: path)
        }
    }
}
