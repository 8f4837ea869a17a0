// Runs a requested program inside a running workload. A child of the workload's init process carries out these steps.
//
// Like init, the child stays non-dumpable until the exec, so that the workload's other processes can't inspect it.

import CLinuxShims
import Glibc
import SystemIO
import Workloads

/// The namespaces, environment and credentials of a workload's programs. The init process retains this context to start
/// additional programs.
struct ProgramExecutionContext {
    /// Descriptors of the user and mount namespaces that the workload's first process started in.
    let user: Int32
    private let mounts: Int32
    /// The namespaces of a program that runs as PID 1 of its own PID namespace. Set while that program is running.
    var namespace: ProgramPIDNamespace?
    /// The mounts of the program's image. Nil unless each run of the program gets a new PID namespace, in which it is PID 1.
    var tree: ProgramPIDNamespace.UnlockedImageMounts?
    let environment: WorkloadEnvironment
    let directory: OSString?
    /// Whether the workload keeps the launcher's user and group IDs. Such a workload has no capabilities.
    let isKept: Bool
    /// The workload's address in the mesh.
    let own: UInt32
    /// The user and capabilities of a program in an image, or nil for a host program.
    let rights: ImageProcessCredentials?

    init(_ plan: LaunchPlan, workload: pid_t, namespace: ProgramPIDNamespace?) throws(LaunchFailure) {
        func openNamespace(_ name: String) throws(LaunchFailure) -> Int32 {
            let path = "/proc/\(workload)/ns/\(name)"
            return try checked(open(path, O_RDONLY | O_CLOEXEC), "cannot open \(path)")
        }
        user = try openNamespace("user")
        mounts = try openNamespace("mnt")
        self.namespace = namespace
        environment = WorkloadEnvironment(plan.environment)
        directory = plan.workingDirectory
        isKept = plan.identity.isKept
        own = plan.ownAddress.v4
        rights = plan.image?.rights
    }

    /// Creates the context for an additional program that has its own image. The program shares the user namespace and the mesh
    /// address of `first`, the context of the workload's first program.
    init(_ part: ProgramImagePlan, mounts: Int32, beside first: ProgramExecutionContext) {
        user = first.user
        self.mounts = mounts
        environment = WorkloadEnvironment(part.environment)
        directory = OSString(part.image.program.directory)
        isKept = false
        own = first.own
        rights = part.image.rights
    }

    /// Enters the workload's user and mount namespaces. This process then has no more privileges than the workload's first process had.
    func enterNamespaces() throws(LaunchFailure) {
        for descriptor in [user, namespace?.mounts ?? mounts] {
            try checked(mesh_enter_namespace(descriptor, 0), "cannot enter the workload's namespaces")
        }
        guard isKept else { return }
        try checked(mesh_drop_capabilities(), "cannot drop capabilities")
        try checked(mesh_set_no_new_privileges(), "cannot set no_new_privs")
    }
}

struct ExecChildProcess {
    let order: ProgramExecRequest
    let context: ProgramExecutionContext
    let streams: [Int32]
    let connection: Int32

    /// Runs the requested program, probe or file transfer in this process.
    ///
    /// - Parameter isInside: whether the process has already entered the workload's namespaces.
    func run(hasEnteredNamespaces isInside: Bool = false) -> Never {
        do throws(LaunchFailure) {
            setsid()
            if !isInside { try context.enterNamespaces() }
            let rights: ImageProcessCredentials? = try requestedCredentials()
            // Don't switch users for a file transfer. As with Docker, files are copied as the workload's root user.
            if order.transfer == nil {
                try changeWorkingDirectory()
                try rights?.switchToImageUser(standardStreams: streams)
            }
            for (index, stream) in streams.enumerated() { dup2(stream, Int32(index)) }
            if order.hasTerminal {
                try checked(ioctl(0, UInt(TIOCSCTTY), 0), "cannot set the controlling terminal")
            }
            FileDescriptorCleanup.closeAll(but: [connection])
            if let probe = order.probe { PortHealthCheck(probe: probe, own: context.own).run() }
            order.transfer?.runAndExit(imageCredentials: rights)
            try executeProgram(home: order.user == nil ? nil : rights?.user.home)
        } catch {
            ExecRequestServer.reportStartFailure(error, to: connection)
            _exit(error.exitCode)
        }
    }

    /// Returns the credentials for the requested user, looked up in the workload's current /etc/passwd and /etc/group.
    private func requestedCredentials() throws(LaunchFailure) -> ImageProcessCredentials? {
        guard let name = order.user else { return context.rights }
        guard let own = context.rights else {
            throw LaunchFailure("--user \(name) requires a workload with an image", fix: "omit --user")
        }
        func readWorkloadFile(_ path: String) -> [UInt8] {
            let file: Int32? = try? WorkloadRootDirectory().open(Array(path.utf8), O_RDONLY | O_NONBLOCK)
            return file.flatMap { FileBytes.read($0, upTo: 8 << 20) } ?? []
        }
        let user: ImageUser
        do throws(ConfigurationError) {
            user = try ImageUser(
                name, passwd: readWorkloadFile("/etc/passwd"), group: readWorkloadFile("/etc/group"))
        } catch { throw LaunchFailure(error) }
        guard !own.isAlone || user.userID == own.user.userID else {
            throw LaunchFailure("cannot switch to user \(name)", fix: ImageProcessCredentials.idFix)
        }
        return ImageProcessCredentials(
            user: user, capabilities: own.capabilities, isAlone: own.isAlone,
            groups: own.groups == nil ? nil : [user.groupID] + user.groups)
    }

    /// Changes to the workload's initial working directory, if that can still be reached. Then changes to the request's
    /// directory, if the request has one.
    private func changeWorkingDirectory() throws(LaunchFailure) {
        if let directory = context.directory { _ = chdir(directory.cString) }
        guard let directory = order.directory.map({ OSString($0) }), chdir(directory.cString) < 0 else {
            return
        }
        let code = errno
        throw LaunchFailure(
            "cannot change to the directory \(directory): \(errorText(code))",
            fix: "set another directory with --workdir",
            exitCode: code == ENOENT ? ExitCode.notFound : ExitCode.notExecutable)
    }

    private func executeProgram(home: String?) throws(LaunchFailure) -> Never {
        var environment = context.environment
        if let home { environment.set(OSString("HOME=\(home)")) }
        for variable in order.environment { environment.set(OSString(variable)) }
        let words = order.words.map { OSString($0) }
        let path: OSString
        switch ExecutableLocator.search(words[0], path: environment.value("PATH")) {
        case .found(let found): path = found
        case .notExecutable(let found):
            throw LaunchFailure(
                "\(found) is not executable in the workload",
                fix: "run chmod +x on it, or use another command",
                exitCode: ExitCode.notExecutable)
        case .notFound:
            throw LaunchFailure(
                "the command \(words[0]) was not found in the workload",
                fix: words[0].bytes.contains(UInt8(ascii: " "))
                    ? "pass each argument separately, or use sh -c"
                    : "install it, or specify its path",
                exitCode: ExitCode.notFound)
        }
        ChildProcess.resetSignals()
        if order.isDetached {
            let null: Int32 = try checked(open("/dev/null", O_RDWR | O_CLOEXEC), "cannot open /dev/null")
            for stream: Int32 in 0...2 { dup2(null, stream) }
            ExecRequestServer.sendResult(.ended(waitStatus: 0), to: connection)
        }
        _ = mesh_execute(
            path.cString, CStringArray(words).pointers, CStringArray(environment.variables).pointers)
        let code = errno
        throw LaunchFailure(
            "cannot execute \(path): \(errorTextWithSecurityHint(code))",
            fix: code == ENOENT ? "its interpreter is missing" : code == E2BIG ? "shorten the command" : "",
            exitCode: code == ENOENT ? ExitCode.notFound : ExitCode.notExecutable)
    }
}
