// The environment variables of a compose project, from the shell and from the project's env files.
//
// docker compose reads env files twice: in the command's directory to find the project, and then in the project's directory.

import Applications
import HostSupport
import Workloads

package struct ComposeEnvironment {
    typealias Reader = (_ path: String) throws(FileLineDiagnostic) -> String?

    static let disablingVariable: String = "COMPOSE_DISABLE_ENV_FILE"

    /// The shell's variables, which take precedence over those in env files.
    var shell: [String: String]
    let directory: String
    /// The files of `--env-file` or `COMPOSE_ENV_FILES`, which replace `.env`.
    private(set) var namedFiles: [String]
    private(set) var readsDefaultFile: Bool = true

    /// - Parameter followsVariables: whether variables such as `COMPOSE_ENV_FILES` select the env files. Pass false to select the
    ///   env files as releases up to 0.4 did.
    init(_ options: ComposeCommandLineOptions, in directory: String, followsVariables: Bool = true)
        throws(FileLineDiagnostic)
    {
        self.directory = directory
        shell = try ComposeReaderInputs.shellVariables(in: directory, received: options.received)
        namedFiles = options.envFile.map(SymlinkPreservingPath.absolute)
        let isExport: Bool = shell[ComposeReaderInputs.exportVariable] != nil
        if namedFiles.isEmpty, followsVariables || isExport {
            namedFiles = (shell["COMPOSE_ENV_FILES"] ?? "").split(separator: ",").map {
                let name = String($0.drop { $0 == " " })
                return isExport
                    ? MountRoleAssigner.absolutePath(name, in: directory)
                    : SymlinkPreservingPath.absolute(name)
            }
        }
        guard followsVariables, let text = shell[ComposeEnvironment.disablingVariable], !text.isEmpty else {
            return
        }
        guard let isDisabled = ComposeEnvironment.parseBool(text) else {
            let error = ConfigurationError(
                "\(ComposeEnvironment.disablingVariable)=\(text) is neither true nor false",
                fix: "set it to 1 or 0")
            throw FileLineDiagnostic(1, error, file: MountRoleAssigner.absolutePath(".env", in: directory))
        }
        readsDefaultFile = !isDisabled
    }

    /// Parses a Boolean value as docker does. Returns nil if the text is neither true nor false.
    package static func parseBool(_ text: String) -> Bool? {
        ["1", "t", "true"].contains(text.lowercased())
            ? true : ["0", "f", "false"].contains(text.lowercased()) ? false : nil
    }

    /// The directory in which docker compose looks for `.env` before it knows the project.
    static func envFileDirectoryBeforeProjectLookup(_ options: ComposeCommandLineOptions) -> String {
        options.projectDirectory.map(SymlinkPreservingPath.absolute)
            ?? options.file.first.map { FilePath.directory(of: SymlinkPreservingPath.absolute($0)) }
            ?? SymlinkPreservingPath.absolute(".")
    }

    /// Returns the variables that select the project and the command's defaults. Errors in env files are ignored here, because
    /// the compose reader normally reports them later.
    package static func projectSelectionVariables(_ options: ComposeCommandLineOptions) -> [String: String] {
        let environment: ComposeEnvironment? = try? ComposeEnvironment(
            options, in: envFileDirectoryBeforeProjectLookup(options))
        return (try? environment?.mergedVariables(read: ComposeProjectFiles.readEnvFile)) ?? environment?
            .shell
            ?? ProcessEnvironment.environment()
    }

    /// Returns the shell's variables merged with those of the env files.
    ///
    /// - Parameters:
    ///   - used: called with the name of each variable that a file refers to.
    ///   - missed: called for each unset variable that a file refers to.
    func mergedVariables(
        read: Reader, used: @escaping (String) -> Void = { _ in },
        missed: @escaping (FileLineDiagnostic) -> Void = { _ in }
    )
        throws(FileLineDiagnostic) -> [String: String]
    {
        var variables: [String: String] = shell
        let defaultFiles: [String] =
            readsDefaultFile ? [MountRoleAssigner.absolutePath(".env", in: directory)] : []
        for path in namedFiles.isEmpty ? defaultFiles : namedFiles {
            guard let text = try read(path) else {
                if namedFiles.isEmpty { continue }
                throw FileLineDiagnostic(
                    1, ConfigurationError("cannot read the file", fix: "check its name and permissions"),
                    file: path)
            }
            do throws(FileLineDiagnostic) {
                let found = try DotEnv.parse(
                    text,
                    outer: { [shell] in
                        used($0)
                        return shell[$0]
                    }, earlier: variables,
                    missed: { missed(FileLineDiagnostic($0.line, $0.error, file: path)) })
                for variable in found where shell[variable.name] == nil {
                    variables[variable.name] = variable.value ?? variables[variable.name]
                }
            } catch { throw FileLineDiagnostic(error.line, error.error, file: path) }
        }
        return variables
    }
}
