// Replaces this process by a launcher that runs one config beside the managed instances of its workload.

import AgentLogic
import Applications
import Glibc
import HostClient
import HostSupport
import Identity
import Orders
import SystemIO
import Workloads

struct SingleLaunch {
    private let paths: MeshPaths

    init(_ paths: MeshPaths) { self.paths = paths }

    var directory: String { RunRecords(paths).directory }

    /// - Parameters:
    ///   - kind: tells the config files of one workload's launches apart.
    ///   - run: the record by which the project finds the launch.
    func execute(
        _ configuration: WorkloadConfiguration, as kind: String, in workingDirectory: String,
        options: [String], run: OneOffRun? = nil
    ) throws -> Never {
        guard let launcher = ProgramSearch.own("mesh-launch") else {
            throw CommandError(
                "mesh-launch was not found next to mesh or in PATH",
                fix: "install all mesh executables together")
        }
        // Options make the configs of concurrent runs differ, so each process has its own file. Later ones remove it.
        for name in FileBytes.names(in: directory) where name.hasSuffix(".yaml") || name.hasSuffix(".json") {
            guard let process = name.split(separator: ".").dropLast().last.flatMap({ pid_t($0) }),
                kill(process, 0) < 0, errno == ESRCH
            else { continue }
            unlink("\(directory)/\(name)")
        }
        let name: WorkloadName = configuration.workload
        let file: String = "\(directory)/\(name.namespace).\(name.name).\(kind).\(getpid()).yaml"
        try write(Array(YAMLText.file(configuration).utf8), to: file)
        if let run { try write(run.json.bytes, to: RunRecords.file(beside: file)) }
        // Directories that were named by options are the launch's, too.
        setenv("MESH_RUNTIME_DIR", paths.runtime, 1)
        setenv("MESH_STATE_DIR", paths.state, 1)
        chdir(workingDirectory)
        execv(launcher, ([launcher, "--config", file, "--join"] + options).map { strdup($0) } + [nil])
        throw CommandError(
            "cannot execute \(launcher): \(errorText(errno))", fix: "check its permissions", exitCode: 126)
    }

    func write(_ bytes: [UInt8], to path: String) throws {
        try PrivateDirectory.make(FilePath.directory(of: path), in: paths)
        do throws(FileError) { try FileBytes.replace(path, with: bytes, isDurable: false) } catch {
            throw CommandError(
                "cannot write \(path): \(errorText(error.code))", fix: "check its directory")
        }
    }
}
