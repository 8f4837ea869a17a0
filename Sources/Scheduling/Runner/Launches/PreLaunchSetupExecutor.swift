// Prepares a workload's start before mesh-launch runs: creates directories, sets limits, and runs pre-start commands to completion.

import CLinuxShims
import Glibc
import SystemIO
import Workloads

struct PreLaunchSetupExecutor {
    let preparation: PreLaunchSetup
    let variables: CStringArray

    /// Runs the preparation. Called in the forked process that then executes mesh-launch.
    func run() throws(RunnerFailure) {
        var account: (user: uid_t, group: gid_t)?
        if !preparation.user.isEmpty {
            guard let entry = getpwnam(preparation.user) else {
                throw RunnerFailure(
                    "user \(preparation.user) does not exist on this host", fix: "create the user first")
            }
            account = (entry.pointee.pw_uid, entry.pointee.pw_gid)
        }
        for directory in preparation.directories { try createDirectory(directory, account) }
        if let mask = preparation.umask { umask(mode_t(mask)) }
        for limit in preparation.limits {
            var value = rlimit(rlim_cur: rlim_t(limit.soft), rlim_max: rlim_t(limit.hard))
            guard setrlimit(__rlimit_resource_t(limit.resource), &value) < 0 else { continue }
            // Setting the limit failed. In case only root may raise it that far, cap the values at the current hard limit and retry.
            var old = rlimit()
            getrlimit(__rlimit_resource_t(limit.resource), &old)
            value.rlim_cur = min(value.rlim_cur, old.rlim_max)
            value.rlim_max = min(value.rlim_max, old.rlim_max)
            setrlimit(__rlimit_resource_t(limit.resource), &value)
        }
        if preparation.nice != 0 {
            setpriority(__priority_which_t(PRIO_PROCESS.rawValue), 0, Int32(preparation.nice))
        }
        for step in preparation.steps { try runStep(step, account) }
        // Create the PID file's directory here. If the program created it in /run, it would be private and the host wouldn't see
        // the file.
        if let directory = preparation.pidFile.map(Directory.parent(of:)),
            directory.hasPrefix("/run/") || directory.hasPrefix("/var/run/")
        {
            try? createDirectory(PreLaunchSetup.Directory(path: directory, mode: 0o755), account)
        }
        if !preparation.laterSteps.isEmpty { forkPostStartCommands(account: account) }
    }

    /// Forks a detached process that waits until the workload's program has started, and then runs the post-start commands. The
    /// calling process launches the program afterwards.
    private func forkPostStartCommands(account: (user: uid_t, group: gid_t)?) {
        let launcher = getpid()
        ChildProcess.forkDetached {
            while kill(launcher, 0) == 0, !PreLaunchSetupExecutor.hasProgramStarted(underProcess: launcher) {
                usleep(20_000)
            }
            for step in preparation.laterSteps {
                do throws(RunnerFailure) { try runStep(step, account) } catch {
                    let line = Array("mesh-runner: \(error)\n".utf8)
                    _ = write(2, line, line.count)
                    break
                }
            }
            return 0
        }
    }

    /// The names of the helper processes that a launcher starts before its program.
    private static let before = ["mesh-sidecar", "mesh-node", "systemctl", "newuidmap", "newgidmap"]

    /// Returns whether a launcher's program has started. That is the case if the launcher's init process (a fork of the launcher)
    /// has a child that has called exec.
    static func hasProgramStarted(underProcess process: pid_t, isLauncher: Bool = true) -> Bool {
        children(of: process).contains { child, name in
            name == "mesh-launch" || isLauncher && name == "init"
                ? hasProgramStarted(underProcess: child, isLauncher: false)
                : !isLauncher && !before.contains(name) && (name != "init" || hasCalledExec(child))
        }
    }

    /// Returns whether a process has called exec, according to the kernel's PF_FORKNOEXEC flag. This distinguishes an image's own
    /// `init` from a fork of mesh's.
    static func hasCalledExec(_ process: pid_t) -> Bool {
        let fields: [Substring] = (FileBytes.readText("/proc/\(process)/stat") ?? "").split(separator: " ")
        return fields.count > 8 && UInt64(fields[8]).map { $0 & 0x40 == 0 } == true
    }

    /// Returns whether the launcher's program, which must already have started, has exited. The launcher may still be delivering
    /// the program's last traffic, or cleaning up.
    static func hasProgramExited(underLauncher launcher: pid_t) -> Bool {
        !children(of: launcher).contains { child, name in
            (name == "mesh-launch" || name == "init") && !children(of: child).isEmpty
        }
    }

    static func children(of process: pid_t) -> [(process: pid_t, name: String)] {
        let children = FileBytes.read("/proc/\(process)/task/\(process)/children", limit: 4096) ?? []
        return String(decoding: children, as: UTF8.self).split(separator: " ").compactMap { child in
            guard let child = pid_t(child), let line = FileBytes.read("/proc/\(child)/comm", limit: 64) else {
                return nil
            }
            return (child, String(decoding: line.dropLast(), as: UTF8.self))
        }
    }

    private func createDirectory(
        _ directory: PreLaunchSetup.Directory, _ account: (user: uid_t, group: gid_t)?
    ) throws(RunnerFailure) {
        var path = ""
        let parts = directory.path.split(separator: "/")
        for (index, part) in parts.enumerated() {
            path += "/" + part
            let isLast = index == parts.count - 1
            guard mkdir(path, 0o755) < 0 else {
                if isLast { setOwnerAndMode(path, directory.mode, account) }
                continue
            }
            let code = errno
            guard code == EEXIST || access(path, F_OK) == 0 else {
                throw RunnerFailure("cannot create directory \(path)", code: code)
            }
        }
    }

    /// Sets a directory's owner and mode. Call this only for a newly created directory, so that no other user's files change owner.
    private func setOwnerAndMode(_ path: String, _ mode: UInt32, _ account: (user: uid_t, group: gid_t)?) {
        if let account { lchown(path, account.user, account.group) }
        chmod(path, mode_t(mode))
    }

    private func runStep(
        _ step: PreLaunchSetup.SetupCommand, _ account: (user: uid_t, group: gid_t)?
    ) throws(RunnerFailure) {
        let child: pid_t? = ChildProcess.fork {
            if let account, !step.isPrivileged {
                guard initgroups(preparation.user, account.group) == 0, setgid(account.group) == 0,
                    setuid(account.user) == 0
                else { return 126 }
            }
            ChildProcess.resetSignals()
            _ = mesh_execute(step.words[0], CStringArray(step.words).pointers, variables.pointers)
            return 127
        }
        guard let child else { throw RunnerFailure("cannot start \(step.words[0])", code: errno) }
        let status: Int32 = ChildProcess.wait(for: child)
        guard status != 0, !step.mayFail else { return }
        let end = LauncherExitResult(waitStatus: status, said: "")
        throw RunnerFailure(
            "pre-start command `\(step.words.joined(separator: " "))` failed with \(end.text)",
            fix: "see its output above")
    }
}
