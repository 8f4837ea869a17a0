// `mesh-node issuer`: the only process that reads the issuer key.

import CLinuxShims
import Glibc
import Identity
import NIOCore
import NIOPosix
import Primitives
import SystemIO
import Transport
import Workloads

enum IssuerProgram {
    /// Serves the listening socket that the node has left as descriptor 3, until the node ends.
    static func run() -> Int32 {
        guard Socket.value(.general(SO_ACCEPTCONN), of: IssuerProcess.listenerDescriptor) == 1 else {
            NodeProgram.printError("the issuer is started by mesh-node and cannot be run directly")
            return NodeProgram.failure
        }
        // Where the kernel has no such call (before 5.9), the issuer keeps what it inherits.
        try? NodePart.keepOnly(1)
        _ = mesh_set_parent_death_signal(SIGKILL)
        guard getppid() != 1 else { return 0 }
        let watch: ProcessWatch
        do { watch = try ProcessWatch() } catch {
            NodeProgram.printError("\(error)")
            return NodeProgram.failure
        }
        let paths = MeshPaths.current()
        for failure in Confinement.enterAsIssuer() {
            NodeProgram.say("not fully confined: cannot \(failure)")
        }
        let eventLoop = MultiThreadedEventLoopGroup(numberOfThreads: 1).next()
        // A problem with the domain is reported to each client that asks, and checked again then.
        let source = DomainSource(paths: paths)
        let server = start(source, watch: watch, on: eventLoop)
        watch.run { event in
            switch event {
            case .signal: exit(0)
            case .ended(let token): eventLoop.execute { server.value.processEnded(token) }
            }
        }
    }

    private static func start(
        _ source: DomainSource, watch: ProcessWatch, on eventLoop: any EventLoop
    ) -> NIOLoopBound<IssuerServer> {
        let started = eventLoop.submit {
            let server = IssuerServer(source: source, watch: watch, eventLoop: eventLoop)
            server.serve(IssuerProcess.listenerDescriptor)
            return NIOLoopBound(server, eventLoop: eventLoop)
        }
        do { return try started.wait() } catch {
            NodeProgram.printError("cannot listen on the issuer socket: \(error)")
            exit(NodeProgram.failure)
        }
    }
}

/// The domain, read once and again where its files have changed or its issuer must be renewed.
struct DomainSource: Sendable {
    let paths: MeshPaths
    private var domain: IssuerDomain?
    private var stamp: [DomainFiles.Stamp] = []

    init(paths: MeshPaths) {
        self.paths = paths
        _ = try? current(at: .current())
    }

    /// Serves all users of the host, as a user of its own.
    var isShared: Bool { RuntimeDirectory(paths: paths).isShared }
    var isSystem: Bool { RuntimeDirectory(paths: paths).isSystem }
    var isGuest: Bool { domain?.issuerCertificate.isGuest == true }

    mutating func current(at now: Now) throws(FileError) -> IssuerDomain {
        if let domain, stamp == DomainFiles.stamp(paths), !domain.needsRenewal(at: now.wall) {
            return domain
        }
        let read = try DomainFiles.issuer(in: paths, at: now)
        stamp = DomainFiles.stamp(paths)
        domain = read
        return read
    }
}
