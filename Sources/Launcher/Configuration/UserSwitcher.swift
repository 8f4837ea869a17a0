// Launches a workload as another Unix user when root runs a config with `user: NAME`.
//
// The instance's directories are created under mesh's system directories, because service accounts often have no home. The
// instance uses root's node, whose certificate issuer grants the workload's name to the user at the request of root's launcher.

import Glibc
import Identity
import Primitives
import SystemIO
import Workloads

enum UserSwitcher {
    /// Prepares the directories and identity of the user `name`, then switches this process to that user.
    ///
    /// - Parameters:
    ///   - system: root's directories.
    ///   - isDry: if true, no directories are created and the issuer isn't contacted.
    /// - Returns: the user's account and directories.
    static func switchToUser(
        named name: String, workload: WorkloadName, executable: GrantedExecutable?,
        systemPaths system: MeshPaths,
        isDryRun isDry: Bool
    ) throws(LaunchFailure) -> (UnixAccount, MeshPaths) {
        let account = try UnixAccount.named(name)
        guard account.userID != 0 else { return (account, system) }
        let runtime = "\(system.runtime)/user/\(account.userID)"
        let state = "\(system.state)/user/\(account.userID)"
        if !isDry {
            try createUserDirectory(for: account, below: system.runtime, overrideVariable: "MESH_RUNTIME_DIR")
            try createUserDirectory(for: account, below: system.state, overrideVariable: "MESH_STATE_DIR")
            try linkAndAuthorizeWithRootNode(
                systemPaths: system, userRuntimeDirectory: runtime,
                grant: RunAsWorkloadGrant(userID: account.userID, workload: workload, executable: executable))
        }
        try account.switchToUser()
        let paths = MeshDirectorySetup.paths(
            for: account, overrides: ["MESH_RUNTIME_DIR": runtime, "MESH_STATE_DIR": state])
        return (account, paths)
    }

    /// Creates a symlink from the user's runtime directory to the directory of root's node, and authorizes the user to run this
    /// workload.
    private static func linkAndAuthorizeWithRootNode(
        systemPaths system: MeshPaths, userRuntimeDirectory runtime: String, grant: RunAsWorkloadGrant
    ) throws(LaunchFailure) {
        let node = runtime + "/node"
        if symlink(system.nodeDirectory, node) < 0, errno != EEXIST {
            throw LaunchFailure("cannot create the link \(node): \(errorText(errno))", fix: "")
        }
        // Register the user's right to the workload name only if root's node uses the default runtime directory, /run/mesh.
        guard system.runtime == "/run/mesh" else { return }
        try IssuerGrantClient.registerGrant(grant, system)
    }

    /// Creates the directory `top/user/UID`, owned by `account`. Also lets the account traverse `top` and `top/user`, which
    /// belong to root.
    private static func createUserDirectory(
        for account: UnixAccount, below top: String, overrideVariable variable: String
    ) throws(LaunchFailure) {
        if !isTraversable(top) {
            try checked(chmod(top, 0o711), "cannot give \(account.name) access to \(top)")
        }
        try MeshDirectorySetup.createPrivateDirectory(
            top + "/user", owner: 0, mode: 0o711, overrideVariable: variable)
        let own = "\(top)/user/\(account.userID)"
        guard !MeshDirectorySetup.exists(own) else { return }
        // Create the directory under a temporary name, so that a concurrent launch never sees it with the wrong owner.
        let new = "\(own).\(getpid())"
        try checked(mkdir(new, 0o700), "cannot create \(new)")
        if chown(new, account.userID, account.groupID) == 0, rename(new, own) == 0 { return }
        let code = errno
        rmdir(new)
        guard code == EEXIST || code == ENOTEMPTY else {
            throw LaunchFailure("cannot chown \(own) to \(account.name): \(errorText(code))", fix: "")
        }
    }

    private static func isTraversable(_ directory: String) -> Bool {
        var status = stat()
        return stat(directory, &status) == 0 && status.st_mode & 0o011 == 0o011
    }
}

/// Sends a single blocking request to the certificate issuer, for a process without an event loop.
enum IssuerGrantClient {
    /// How long to keep trying to connect while the certificate issuer starts up, in milliseconds. Also the timeout for its reply.
    private static let timeoutMilliseconds = 5_000

    /// Tells the issuer which user may run as which workload. The grant is valid until this process exits.
    static func registerGrant(_ grant: RunAsWorkloadGrant, _ paths: MeshPaths) throws(LaunchFailure) {
        // Retry once if there is no reply. The node daemon may have exited during the request, and is then restarted.
        var answer = try sendGrantRequest(grant, paths)
        if answer == nil { answer = try sendGrantRequest(grant, paths) }
        guard let answer else {
            throw LaunchFailure(
                "the issuer at \(paths.issuerSocket) is not responding",
                fix: HostLoad.adviceWithOverloadNote("see the node's log"))
        }
        guard answer != RunAsWorkloadGrant.taken else { return }
        let reason =
            if case .refused(let reason)? = try? IssuerResponse(canonical: answer) { reason } else {
                "unrecognized response"
            }
        throw LaunchFailure(
            "the issuer denied the identity \(grant.workload) to user \(grant.userID): \(reason)",
            fix: "see `mesh status`")
    }

    private static func sendGrantRequest(
        _ grant: RunAsWorkloadGrant, _ paths: MeshPaths
    ) throws(LaunchFailure) -> [UInt8]? {
        let socket = try connect(paths)
        defer { close(socket) }
        let stream = FramedStream(descriptor: socket)
        do {
            try stream.write(grant.encoded())
            return try stream.read(atMost: Limits.nodeFrameBytesMaximum)
        } catch { return nil }
    }

    private static func connect(_ paths: MeshPaths) throws(LaunchFailure) -> Int32 {
        let path = paths.issuerSocket
        let socket = try checked(Socket.make(AF_UNIX, isBlocking: true) ?? -1, "cannot create a socket")
        Socket.setReceiveTimeout(milliseconds: timeoutMilliseconds, on: socket)
        for attempt in 1...timeoutMilliseconds / 2 {
            if Socket.connect(socket, to: path) == 0 { return socket }
            guard errno == ENOENT || errno == ECONNREFUSED else { break }
            usleep(2_000)
            try NodeStarter.retryStartIfDue(attempt, paths)
        }
        let failure = LaunchFailure(
            "cannot connect to the issuer at \(path): \(errorText(errno))", fix: "see the node's log")
        close(socket)
        throw failure
    }
}
