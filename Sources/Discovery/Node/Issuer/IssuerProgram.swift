// `mesh-node issuer`: the process that holds the issuer key and signs certificates with it.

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
    /// Serves the listening socket inherited from the node as descriptor 3, until the node exits. A guest's issuer also exits
    /// when it is idle.
    static func run() -> Int32 {
        guard Socket.value(.socketLevel(SO_ACCEPTCONN), of: IssuerProcess.listenerDescriptor) == 1 else {
            NodeProgram.printError("the issuer is started by mesh-node and cannot be run directly")
            return NodeProgram.failure
        }
        // Close the other inherited descriptors. Kernels before 5.9 lack the system call, and the descriptors then stay open.
        try? NodeSubprocess.closeInheritedDescriptors(keeping: 1)
        _ = mesh_set_parent_death_signal(SIGKILL)
        guard getppid() != 1 else { return 0 }
        let watch: ProcessExitWatcher
        do { watch = try ProcessExitWatcher() } catch {
            NodeProgram.printError("\(error)")
            return NodeProgram.failure
        }
        let paths = MeshPaths.current()
        for failure in Confinement.confineIssuerProcess() {
            NodeProgram.writeLogLine("not fully confined: cannot \(failure)")
        }
        let eventLoop = MultiThreadedEventLoopGroup(numberOfThreads: 1).next()
        // Start even if the trust domain's files can't be loaded. Each certificate request checks them again and reports the problem.
        let source = IssuerKeyMaterialCache(paths: paths)
        let server = startServer(source, watch: watch, on: eventLoop)
        watch.run { event in
            switch event {
            case .signal: exit(0)
            case .ended(let token): eventLoop.execute { server.value.handleProcessExit(token) }
            }
        }
    }

    private static func startServer(
        _ source: IssuerKeyMaterialCache, watch: ProcessExitWatcher, on eventLoop: any EventLoop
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

/// Caches the issuer's trust domain, and reloads it if its public files have changed or the issuer certificate needs renewal.
struct IssuerKeyMaterialCache: Sendable {
    let paths: MeshPaths
    private var domain: IssuerKeyMaterial?
    private var stamp: [TrustDomainStorage.FileVersion] = []

    init(paths: MeshPaths) {
        self.paths = paths
        _ = try? currentKeyMaterial(at: .current())
    }

    /// Whether the node serves all users of the host, running as a dedicated user.
    var isShared: Bool { RuntimeDirectory(paths: paths).isShared }
    var isSystem: Bool { RuntimeDirectory(paths: paths).isSystem }
    var isGuest: Bool { domain?.issuerCertificate.isGuest == true }

    mutating func currentKeyMaterial(at now: Now) throws(FileError) -> IssuerKeyMaterial {
        if let domain, stamp == TrustDomainStorage.publicFileVersions(paths),
            !domain.shouldSelfRenewIssuer(at: now.wall)
        {
            return domain
        }
        let read = try TrustDomainStorage.loadOrCreateIssuerKeyMaterial(in: paths, at: now)
        stamp = TrustDomainStorage.publicFileVersions(paths)
        domain = read
        return read
    }
}
