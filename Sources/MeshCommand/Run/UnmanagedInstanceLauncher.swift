// Replaces this process with a launcher that runs an unmanaged instance of a workload, alongside the workload's managed instances.

import AgentLogic
import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import SystemIO
import Workloads

struct UnmanagedInstanceLauncher {
    private let paths: MeshPaths

    init(_ paths: MeshPaths) { self.paths = paths }

    var directory: String { OneOffRunRegistry(paths).directory }

    /// Writes the config to a file, and executes the launcher.
    ///
    /// - Parameters:
    ///   - kind: a label in the file's name, which distinguishes the kinds of launch for one workload.
    ///   - run: the description of a program that `mesh run` starts, by which the project's other commands find that program.
    func execLauncher(
        _ configuration: WorkloadConfiguration, as kind: String, in workingDirectory: String,
        options: [String], run: OneOffRun? = nil
    ) throws -> Never {
        guard let launcher = ProgramSearch.findMeshProgram("mesh-launch") else {
            throw CommandError(
                "mesh-launch was not found next to mesh or in PATH",
                fix: "install all mesh executables together")
        }
        // Delete the files of exited processes. Each process has its own config file, because options can make concurrent runs differ.
        for name in FileBytes.entryNames(inDirectory: directory)
        where name.hasSuffix(".yaml") || name.hasSuffix(".json") {
            guard let process = name.split(separator: ".").dropLast().last.flatMap({ pid_t($0) }),
                kill(process, 0) < 0, errno == ESRCH
            else { continue }
            unlink("\(directory)/\(name)")
        }
        let name: WorkloadName = configuration.workload
        let file: String = "\(directory)/\(name.namespace).\(name.name).\(kind).\(getpid()).yaml"
        try write(Array(ConfigYAMLWriter.configFileText(configuration).utf8), to: file)
        if let run { try write(run.json.bytes, to: OneOffRunRegistry.recordPath(forConfigFile: file)) }
        // Pass on the runtime and state directories, which command-line options may have changed.
        setenv("MESH_RUNTIME_DIR", paths.runtime, 1)
        setenv("MESH_STATE_DIR", paths.state, 1)
        chdir(workingDirectory)
        execv(launcher, ([launcher, "--config", file, "--join"] + options).map { strdup($0) } + [nil])
        throw CommandError(
            "cannot execute \(launcher): \(errorText(errno))", fix: "check its permissions", exitCode: 126)
    }

    func write(_ bytes: [UInt8], to path: String) throws {
        try PrivateDirectory.createWithParents(FilePath.directory(of: path), inStateDirectoryOf: paths)
        do throws(FileError) { try FileBytes.replace(path, with: bytes, isDurable: false) } catch {
            throw CommandError(
                "cannot write \(path): \(errorText(error.code))", fix: "check its directory")
        }
    }
}
