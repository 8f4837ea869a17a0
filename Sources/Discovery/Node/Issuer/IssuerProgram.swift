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
    /// Serves the listening socket inherited from the node as descriptor 3, until the node exits.
    static func run() -> Int32 {
        guard Socket.value(.socketLevel(SO_ACCEPTCONN), of: IssuerProcess.listenerDescriptor) == 1 else {
            NodeProgram.printError("the issuer is started by mesh-node and cannot be run directly")
            return NodeProgram.failure
        }
        // Close the other inherited descriptors. Kernels before 5.9 lack the system call, and the descriptors then stay open.
        try? NodeSubprocess.closeDescriptorsBeyond(1)
        _ = mesh_set_parent_death_signal(SIGKILL)
        guard getppid() != 1 else { return 0 }
        let watch: ProcessWatch
        do { watch = try ProcessWatch() } catch {
            NodeProgram.printError("\(error)")
            return NodeProgram.failure
        }
        let paths = MeshPaths.current()
        for failure in Confinement.enterAsIssuer() {
            NodeProgram.writeLogLine("not fully confined: cannot \(failure)")
        }
        let eventLoop = MultiThreadedEventLoopGroup(numberOfThreads: 1).next()
        // Start even if the domain is broken. The problem is checked again and reported for each client request.
        let source = DomainSource(paths: paths)
        let server = start(source, watch: watch, on: eventLoop)
        watch.run { event in
            switch event {
            case .signal: exit(0)
            case .ended(let token): eventLoop.execute { server.value.handleProcessExit(token) }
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

/// Caches the issuer's trust domain, and reloads it if its files have changed or the issuer certificate needs renewal.
struct DomainSource: Sendable {
    let paths: MeshPaths
    private var domain: IssuerKeyMaterial?
    private var stamp: [DomainFiles.FileVersion] = []

    init(paths: MeshPaths) {
        self.paths = paths
        _ = try? current(at: .current())
    }

    /// Whether the node serves all users of the host, running as a dedicated user.
    var isShared: Bool { RuntimeDirectory(paths: paths).isShared }
    var isSystem: Bool { RuntimeDirectory(paths: paths).isSystem }
    var isGuest: Bool { domain?.issuerCertificate.isGuest == true }

    mutating func current(at now: Now) throws(FileError) -> IssuerKeyMaterial {
        if let domain, stamp == DomainFiles.fileVersion(paths), !domain.shouldSelfRenewIssuer(at: now.wall) {
            return domain
        }
        let read = try DomainFiles.loadIssuerDomain(in: paths, at: now)
        stamp = DomainFiles.fileVersion(paths)
        domain = read
        return read
    }
}
