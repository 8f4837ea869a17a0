// Starts mesh-launch for a workload, as a process that needs neither a terminal nor its runner.

import CLinuxShims
import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

struct LauncherSpawner {
    let files: ManagedInstanceFiles
    /// The path of the mesh-launch executable.
    let program: String
    /// The environment variables that the launcher inherits from the runner.
    let environment: [String]
    /// The descriptor of the runner's lock. The forked child holds the lock until it has written the file that identifies its process.
    let lock: Int32
    let platform: any RunnerPlatform

    /// Forks a process that executes mesh-launch for `spec`, and returns the process ID.
    ///
    /// - Parameters:
    ///   - isPlaced: whether the order to run the workload may come from another host. Such an order authorizes only this
    ///     workload's name.
    ///   - hasOthers: whether other instances of the workload run on this host. During an update, the other instances may be of
    ///     another version.
    func startLauncher(
        _ spec: WorkloadSpec, isDomainOrder isPlaced: Bool, hasOtherInstances hasOthers: Bool = false
    ) throws(RunnerFailure) -> pid_t {
        let name = spec.workload
        try files.saveConfiguration(spec)
        let output = LauncherOutputFile.open(in: files.directory(name))
        guard output >= 0 else { throw RunnerFailure("cannot open the workload's output file", code: errno) }
        defer { close(output) }
        let logged =
            (spec.keepsLog ? ["--log", "file"] : []) + (isPlaced ? ["--name", "\(name)"] : [])
            + (hasOthers ? ["--join"] : [])
        let arguments = CStringArray(
            [program, "--config", files.configurationPath(name), "--keep-changes"] + logged)
        let number = "\(MeshPaths.instanceNumberName)=\(instanceNumber(of: name))"
        let range =
            spec.hasPrivateAddresses
            ? [] : ["\(InstanceAddressRanges.variable)=\(InstanceAddressRanges.earlier)"]
        let merged: [String] = LauncherSpawner.mergeEnvironments([
            range, environment, spec.inheritedEnvironment, spec.environment, [number],
        ])
        let variables = CStringArray(merged)
        defer {
            arguments.free()
            variables.free()
        }
        let child: pid_t? = platform.startChildProcess(
            .launch(spec, variables: merged, record: files.launchRecordPath(name))
        ) {
            execLauncherInChild(spec, output, arguments, variables)
        }
        guard let child else { throw RunnerFailure("cannot start mesh-launch", code: errno) }
        return child
    }

    private func execLauncherInChild(
        _ spec: WorkloadSpec, _ output: Int32, _ arguments: CStringArray, _ variables: CStringArray
    )
        -> Never
    {
        setsid()
        dup2(open("/dev/null", O_RDONLY), 0)
        dup2(output, 1)
        dup2(output, 2)
        guard let record = LauncherProcessRecord(of: getpid()),
            record.write(to: files.launchRecordPath(spec.workload))
        else {
            LauncherSpawner.exitWithError("cannot record the process ID: \(String(cString: strerror(errno)))")
        }
        _ = mesh_close_range(3, .max)
        // Fall back to `/` if the workload doesn't depend on its directory, because the user may have renamed that directory
        // since applying the project.
        guard
            chdir(spec.directory) == 0
                || spec.decodedConfiguration?.dependsOnWorkingDirectory == false && chdir("/") == 0
        else {
            LauncherSpawner.exitWithError(
                "cannot change to directory \(spec.directory): \(String(cString: strerror(errno)))")
        }
        do throws(RunnerFailure) {
            try PreLaunchSetupExecutor(preparation: spec.preparation, variables: variables).run()
        } catch { LauncherSpawner.exitWithError(error.description) }
        ChildProcess.resetSignals()
        execve(program, arguments.pointers, variables.pointers)
        LauncherSpawner.exitWithError("cannot execute \(program): \(String(cString: strerror(errno)))")
    }

    /// Returns the instance's zero-based number, parsed from the name of its directory. The first instance's directory has no
    /// suffix, the second's ends in `.2`, and so on.
    private func instanceNumber(of name: WorkloadName) -> Int {
        let directory = files.directory(name).split(separator: "/").last ?? ""
        let number =
            directory.lastIndex(of: ".").flatMap { Int(directory[directory.index(after: $0)...]) } ?? 1
        return max(0, number - 1)
    }

    /// Discards an instance's writable layer (its changes to the image's files). A `mesh` command (`OrphanedLayerCleanup`) then
    /// cleans up the layer. The command renames and keeps the volumes that the image declares. The command deletes the other
    /// files, unless they appear to hold data and the workload is still deployed with the same image.
    func discardImageChanges(of name: WorkloadName) {
        let paths = files.paths
        let directory = "\(paths.managedWritableLayersDirectory(of: name))/\(instanceNumber(of: name))"
        let left =
            "\(MeshPaths.leftChangesPrefix)\(name.namespace).\(name.name).\(UInt64.random(in: 0...(.max)))"
        // Rename the directory immediately, so that the workload's next instance starts with the image's unchanged files.
        guard rename(directory, "\(paths.imageChangesDirectory)/\(left)") == 0 else { return }
        let places = ["MESH_RUNTIME_DIR=\(paths.runtime)", "MESH_STATE_DIR=\(paths.state)"]
        // The cleanup runs detached, because no process waits for it.
        ChildProcess.forkDetached { execMeshCommand([MeshPaths.orphanedChangesSubcommand], with: places) }
    }

    /// Starts one of `mesh`'s commands, whose errors go to the runner's log.
    func startMeshCommand(_ words: [String], with variables: [String], parentDeathSignal: Int32? = nil)
        -> pid_t?
    {
        platform.startChildProcess(
            .command(words, variables: variables, parentDeathSignal: parentDeathSignal)
        ) {
            execMeshCommand(words, with: variables)
        }
    }

    /// Like `startMeshCommand`, but starts the command in a new process group, so that a signal to the group also reaches the
    /// tools that the command runs.
    func startMeshCommandInNewGroup(_ words: [String], with variables: [String]) -> pid_t? {
        let process: pid_t? = platform.startChildProcess(
            .command(words, variables: variables, parentDeathSignal: nil)
        ) {
            setpgid(0, 0)
            execMeshCommand(words, with: variables)
        }
        // Also set the group in the parent, because a signal may be sent before the child has run.
        if let process { setpgid(process, process) }
        return process
    }

    private func execMeshCommand(_ words: [String], with variables: [String]) -> Never {
        let mesh = program[..<(program.lastIndex(of: "/") ?? program.startIndex)] + "/mesh"
        ChildProcess.execute(
            [String(mesh)] + words,
            environment: CStringArray(LauncherSpawner.mergeEnvironments([environment, variables])).pointers)
    }

    /// Writes the reason to stderr and exits with status 125. Called in the forked child before it has executed mesh-launch.
    private static func exitWithError(_ why: String) -> Never {
        let line = Array("mesh-runner: \(why)\n".utf8)
        _ = write(2, line, line.count)
        _exit(125)
    }

    /// Merges lists of `NAME=value` variables. The last value of each name wins.
    static func mergeEnvironments(_ lists: [[String]]) -> [String] {
        var names: [Substring] = []
        var values: [Substring: String] = [:]
        for variable in lists.joined() {
            let name = variable.prefix { $0 != "=" }
            if values[name] == nil { names.append(name) }
            values[name] = variable
        }
        return names.compactMap { values[$0] }
    }

    /// The environment for some of the `mesh` commands that the runner starts, such as volume checks.
    var commandVariables: [String] {
        [
            "MESH_RUNTIME_DIR=\(files.paths.runtime)", "MESH_STATE_DIR=\(files.paths.state)",
            "PATH=/usr/local/bin:/usr/bin:/bin",
        ]
    }

    /// Returns a `LauncherSpawner` for the instance with this number.
    func spawnerForInstance(number: UInt32) -> LauncherSpawner {
        LauncherSpawner(
            files: files.forInstance(number), program: program, environment: environment, lock: lock,
            platform: platform)
    }
}
