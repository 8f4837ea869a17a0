// The client side of backups to another host (`to: host:NAME`). The relay listens on a loopback port, and forwards restic's
// requests to the `HostedRepository` on the backup host.
//
// A random token in the URL path keeps other local users out. The relay runs as a child process. It exits as soon as a request to
// the backup host fails, because restic would otherwise retry for minutes without reporting the reason.

import AgentLogic
import Glibc
import HostClient
import HostSupport
import Identity
import Primitives
import SystemIO
import Workloads

final class RepositoryRelay {
    /// The repository's location in restic's syntax.
    let repository: String
    private let host: String
    private let link: AuthenticatedHostConnection
    private let process: pid_t?
    /// The stream on which the child process reports its failure.
    private let stream: FramedStream
    private var knownFailure: CommandError?

    init(to host: String, volume: String, keyID: String, _ paths: MeshPaths) throws {
        guard let hosts = DomainHosts.connectIfDomainStateReceived(paths),
            try HostStatusLookup.isAlive(host, hosts)
        else {
            throw CommandError(
                "the backup host \(host) is unknown or unreachable", fix: "see mesh hosts")
        }
        let request = HostMessage.repository(volume: volume, keyID: keyID)
        let link = try CommandError.withHostPrefix(host) {
            try RepositoryRelay.connectToBackupHost(sending: request, to: host, paths: paths)
        }
        guard let (listener, boundPort) = Socket.openTCPListener(onPort: 0, isLoopback: true) else {
            throw CommandError(
                "cannot open a loopback port: \(errorText(errno))", fix: "see mesh check")
        }
        defer { close(listener) }
        let token = try KeyFiles.randomKey().withUnsafeBytes { Array($0).hex }
        let (own, other) = try FramedStream.pair()
        let child: pid_t? = ChildProcess.fork(parentDeathSignal: SIGKILL) {
            signal(SIGCHLD, SIG_IGN)
            signal(SIGPIPE, SIG_IGN)
            do { while true { try RepositoryRelay.relayNextConnection(listener, token, link) } } catch {
                try? other.send(
                    HostMessage.refused(what: CommandError(error).what, fix: CommandError(error).fix)
                        .encoded())
            }
            return 1
        }
        close(other.descriptor)
        self.host = host
        self.link = link
        process = child
        stream = own
        repository = "rest:http://127.0.0.1:\(boundPort)/\(token)/"
    }

    /// Connects to the backup host and sends `request`. Retries on failure, because the backup host may not yet know of a new
    /// deployment or of a host's removal.
    static func connectToBackupHost(
        sending request: HostMessage, to host: String, paths: MeshPaths, tries: Int = 4
    )
        throws
        -> AuthenticatedHostConnection
    {
        do {
            let link = try AuthenticatedHostConnection(to: host, paths)
            try link.send(request)
            _ = try link.receiveResponse(within: AuthenticatedHostConnection.silenceSeconds)
            return link
        } catch {
            guard tries > 1 else { throw error }
            sleep(2)
            return try connectToBackupHost(sending: request, to: host, paths: paths, tries: tries - 1)
        }
    }

    deinit {
        if let process { ChildProcess.killAndReap(process) }
        close(stream.descriptor)
    }

    /// The error with which the relay exited, or nil while it is running.
    var failure: CommandError? {
        guard knownFailure == nil, Poll.hasInput(stream.descriptor) else { return knownFailure }
        knownFailure = CommandError("lost the connection to the backup host \(host)", fix: "try again")
        if case .refused(let what, let fix)? = try? HostMessage(
            canonical: try stream.receive(atMost: 1 << 16))
        {
            knownFailure = CommandError("\(host): \(what)", fix: fix)
        }
        return knownFailure
    }

    /// Relays a single connection, which carries one request.
    private static func relayNextConnection(
        _ listener: Int32, _ token: String, _ link: AuthenticatedHostConnection
    ) throws {
        guard let socket = Socket.acceptBlocking(from: listener) else { return }
        let client = FramedStream(descriptor: socket)
        defer { close(client.descriptor) }
        client.setTimeout(seconds: AuthenticatedHostConnection.silenceSeconds)
        guard
            let head = HTTPMessageHead.read(
                from: client.descriptor, atMost: ResticRESTRequest.headBytesMaximum),
            let request = ResticRESTRequest(parsing: head.lines),
            BLAKE2b.hash(Array(request.token.utf8)) == BLAKE2b.hash(Array(token.utf8)),
            head.rest.count <= request.bodyBytes,
            let rest = try? client.readUnframed(request.bodyBytes - head.rest.count)
        else { return }
        try link.send(head.lines)
        try link.send(Array(head.rest) + rest)
        let response = try link.receiveBytesResponse(within: 6 * AuthenticatedHostConnection.silenceSeconds)
        // Write the response in a child process, because restic may send its next request before it reads this response.
        ChildProcess.fork(parentDeathSignal: SIGKILL) {
            client.setTimeout(seconds: AuthenticatedHostConnection.workSeconds)
            return FileBytes.write(response, to: client.descriptor) ? 0 : 1
        }
    }
}
