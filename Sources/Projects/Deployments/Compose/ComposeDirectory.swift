// Which files are a compose project, and what its reader gets of the host: other files, variables, the user's home.

import Applications
import CLinuxShims
import ConfigFiles
import Glibc
import HostSupport
import Primitives
import Workloads

package struct ComposeDirectory {
    /// As compose looks for them.
    static let names = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"]

    /// Whole paths.
    let files: [String]
    let directory: String
    let inputs = ComposeInputs()

    /// - Parameters:
    ///   - files: whole paths.
    ///   - isExact: whether they are all; otherwise the override of one that stands alone is a part.
    ///   - directory: the base of relative paths; nil for the directory of the first file.
    init(_ files: [String], isExact: Bool, directory: String? = nil) {
        self.directory =
            directory.map { FilePath.resolved(ComposeDirectory.wholePath($0)) }
            ?? FilePath.directory(of: files.first ?? "/")
        self.files = files.count == 1 && !isExact ? files + ComposeDirectory.override(of: files[0]) : files
    }

    package static func project(in directory: String) -> String? {
        names.first { FileStatus("\(directory)/\($0)")?.isDirectory == false }.map {
            directory == "/" ? "/\($0)" : "\(directory)/\($0)"
        }
    }

    /// Whether compose would find a file of this name by itself.
    package static func isNamed(_ name: String) -> Bool {
        names.contains(name) || name.contains("compose.override.y")
    }

    /// The files to apply: those that are named, or those of `COMPOSE_FILE`, or the project of the current directory, or of the
    /// nearest one above it.
    package static func named(_ paths: [String], _ options: ComposeSelection?) throws(CommandError)
        -> [String]
    {
        let given = paths + (options?.file ?? [])
        guard given.isEmpty else { return given }
        let here: String = wholePath(options?.projectDirectory ?? ".")
        let variables = (try? ComposeInputs.shell(in: here)) ?? ProcessEnvironment.environment()
        let own = try? text(here + "/.env").map { try DotEnv.read($0, outer: { variables[$0] }) }
        func variable(_ name: String) -> String? {
            variables[name] ?? own?.last { $0.name == name }?.value
        }
        if let list = variable("COMPOSE_FILE"), !list.isEmpty {
            let separator = variable("COMPOSE_PATH_SEPARATOR")?.first ?? ":"
            return list.split(separator: separator).map(String.init)
        }
        var directory: String = here
        while true {
            if let project = project(in: directory) { return [project] }
            guard directory != "/", !directory.isEmpty else { break }
            directory = FilePath.directory(of: directory)
        }
        throw CommandError(
            "no compose.yaml found in this directory or its parents",
            fix:
                "specify a file; mesh config export PROJECT DIRECTORY recovers the files of "
                + "a running project",
            exitCode: 64)
    }

    /// `compose.override.yaml` beside `compose.yaml`, in any of the spellings of both.
    private static func override(of path: String) -> [String] {
        guard names.contains(where: { path.hasSuffix("/" + $0) }) else { return [] }
        let base = path[...(path.lastIndex(of: "/") ?? path.startIndex)]
        let paths = ["compose", "docker-compose"].flatMap {
            ["\(base)\($0).override.yml", "\(base)\($0).override.yaml"]
        }
        return paths.first { FileStatus($0) != nil }.map { [$0] } ?? []
    }

    /// Whether a file is a compose file, judged by its keys, or by its name if it can't be read.
    package static func isOne(_ bytes: [UInt8], path: String) -> Bool {
        let source = ComposeSource(path: path, directory: "/")
        guard let text = try? SavedText.utf8(bytes) else { return false }
        let words = ["services", "include"]
        guard words.contains(where: { text.contains(Array($0.utf8)) }) else {
            return names.contains { path.hasSuffix("/" + $0) }
        }
        // A long file isn't parsed twice where its lines say enough.
        let lines = text.split(separator: UInt8(ascii: "\n"))
        let has = { (word: String) in lines.contains { $0.starts(with: word.utf8) } }
        if has("services:"), !has("mesh:"), !has("apiVersion:") { return true }
        guard let root = try? ComposeDocument.read(bytes, source).first else {
            return names.contains { path.hasSuffix("/" + $0) } || has("services:")
        }
        return root["mesh"] == nil && root["apiVersion"] == nil && words.contains { root[$0] != nil }
    }

    // MARK: Surroundings

    func readerContext(_ options: ComposeSelection) throws(FileNote) -> ComposeProject.ReaderContext {
        let shell = try ComposeInputs.shell(in: directory, received: options.received)
        let inputs: ComposeInputs = inputs
        var variables = shell
        var missing: [FileNote] = []
        let exported: Substring? = shell[ComposeInputs.exportVariable].flatMap { _ in
            shell["COMPOSE_ENV_FILES"]?[...]
        }
        let named: [String] =
            options.envFile.isEmpty
            ? (exported ?? "").split(separator: ",").map { MountRoles.whole(String($0), in: directory) }
            : options.envFile.map(ComposeDirectory.wholePath)
        func read(_ path: String) throws(FileNote) -> String? {
            inputs.files.insert(path)
            return try ComposeDirectory.text(path)
        }
        for path in named.isEmpty ? [MountRoles.whole(".env", in: directory)] : named {
            guard let text = try read(path) else {
                if named.isEmpty { continue }
                throw FileNote(
                    1, ConfigurationError("cannot read the file", fix: "check its name and permissions"),
                    file: path)
            }
            do throws(FileNote) {
                let found = try DotEnv.read(
                    text,
                    outer: {
                        inputs.usedNames.insert($0)
                        return shell[$0]
                    }, earlier: variables,
                    missed: { missing.append(FileNote($0.line, $0.error, file: path)) })
                for variable in found where shell[variable.name] == nil {
                    variables[variable.name] = variable.value ?? variables[variable.name]
                }
            } catch { throw FileNote(error.line, error.error, file: path) }
        }
        let chosen =
            options.profile + (variables["COMPOSE_PROFILES"] ?? "").split(separator: ",").map(String.init)
        var surroundings = ComposeProject.ReaderContext(
            variables: variables, profiles: Set(chosen.map { $0.filter { $0 != " " } }),
            name: options.projectName,
            home: variables["HOME"] ?? "/",
            tree: { (source) throws(FileNote) in
                inputs.files.insert(source.path)
                return try ComposeDirectory.tree(source)
            }, read: read)
        surroundings.noteUse = { inputs.usedNames.insert($0) }
        let isFound: Bool =
            ComposeDirectory.names.contains { files[0].hasSuffix("/" + $0) }
            && files.dropFirst().allSatisfy(ComposeDirectory.override(of: files[0]).contains)
        inputs.shell = shell
        inputs.profiles =
            options.profile.isEmpty && shell["COMPOSE_PROFILES"] == nil ? [] : surroundings.profiles
        inputs.choices = [("COMPOSE_FILE", isFound ? [] : files, ":"), ("COMPOSE_ENV_FILES", named, ",")]
        surroundings.missing = missing
        surroundings.overrides = options.overrides
        surroundings.decryption = SOPSFile.decryption(of:)
        return surroundings
    }

    private static func tree(_ source: ComposeSource) throws(FileNote) -> [ComposeValue] {
        do {
            // Reading one extra byte detects a file that is too long.
            let bytes = try FileContent.read(source.path, atMost: Limits.composeFileBytesMaximum + 1)
            return try ComposeDocument.read(try SOPSFile.plain(bytes, at: source.path), source)
        } catch let note as FileNote {
            throw note
        } catch let failure as CommandError {
            throw FileNote(1, ConfigurationError(failure.what, fix: failure.fix), file: source.path)
        } catch {
            throw FileNote(1, ConfigurationError("\(error)", fix: "correct the file"), file: source.path)
        }
    }

    /// The text of a file of variables; nil where there is none.
    package static func text(_ path: String) throws(FileNote) -> String? {
        guard FileStatus(path)?.isDirectory == false else { return nil }
        let bytes: [UInt8]
        do throws(CommandError) {
            bytes = try SOPSFile.variables(
                try FileContent.read(path, atMost: Limits.composeFileBytesMaximum + 1), at: path)
        } catch {
            throw FileNote(1, ConfigurationError(error.what, fix: error.fix), file: path)
        }
        do throws(ConfigurationProblem) {
            return try SavedText.text(bytes, atMost: Limits.composeFileBytesMaximum)
        } catch {
            throw FileNote(error.line, error.error, file: path)
        }
    }

    /// From the root on, without `.` and `..`.
    package static func wholePath(_ path: String) -> String { MountRoles.whole(whole(path), in: "/") }

    private static func whole(_ path: String) -> String {
        guard !path.hasPrefix("/"), let current = getcwd(nil, 0) else { return path }
        defer { free(current) }
        return String(cString: current) + "/" + path
    }
}
