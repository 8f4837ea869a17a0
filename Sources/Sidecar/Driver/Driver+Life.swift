// The sidecar's life cycle, from the launcher's first message to the end of the process.

import CLinuxShims
import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import SidecarLogic
import SidecarProtocol
import SystemIO
import Transport
import Workloads

extension Driver {
    /// Starts everything that doesn't need the namespaces, which the launcher builds meanwhile.
    func begin() {
        recordsOwner.value = self
        exportSpans()
        do {
            try takeStateSlot()
            // First, since the issuer then works beside this process.
            requestCredential()
            try sockets.start(hasNetwork: !isGateway)
            Confinement.stayOnHost()
            peerListener = try PeerListener(
                core.configuration, on: loop, local: paths.peersSocket(of: launch.instance),
                called: { [unowned self] in called($0, $1) },
                accept: { [unowned self] in accept($0) })
        } catch {
            return fail("\(error)")
        }
        readPolicy()
        reportEndpoints()
        topics.start()
    }

    func handle(_ event: NodeClient.Event) {
        switch event {
        case .connected:
            foundNode()
            feed(.nodeConnected)
        case .announcement(let bytes, let certificates):
            feed(.announcement(bytes, certificates: certificates))
        case .tombstone(let bytes): feed(.tombstone(bytes))
        case .policy(let message): feed(.nodePolicy(message))
        case .reachable(let endpoints, let relays, let zone):
            let isElsewhere = peerListener?.isReached(at: endpoints, relays, through: paths.callsSocket)
            let isOtherZone = zone != self.zone
            self.zone = zone
            if isElsewhere == true || isOtherZone { reportEndpoints() }
        case .detours(let places, let isOpen): feed(.detours(places, isOpen: isOpen))
        case .callRequested(let sealed, let issuer, let places):
            feed(.callRequested(sealed, issuerKeyID: issuer, endpoints: places))
        case .callWaits(let number, let places): connect(to: places, number, .relayed)
        case .trust(let sequence):
            if sequence > credentials?.current.bundle.sequence ?? .max { requestCredential() }
        case .refused(let why): logger.warning("mesh-node: \(why)")
        case .disconnected(let why):
            peerListener?.nodeLeft()
            missesNode()
            logger.info("no mesh-node, trying again: \(why)")
        }
    }

    func handle(_ event: NamespaceEvent) {
        switch event {
        case .message(.start, _): logger.warning("a second start message from mesh-launch, ignored")
        case .message(.network(let network), let tap): open(network, tap: tap)
        case .message(.published, let socket): published(socket)
        case .message(.speaks(let version), _):
            launcherSpeech = version
            if version >= LaunchProtocolLevel.keeping { meshListeners.beginKeeping() }
        case .message(.kept(let name), let socket): meshListeners.take(name, socket)
        case .message(.dials, _): holdsDials = true
        case .message(.leave, _): leave { [self] in tellLauncher(.left) }
        case .message(.port(let line, let failure), let socket): portCame(line, socket, failure: failure)
        case .message(.packets, _), .message(.unknown, _): break
        case .message(.workload(let process), _):
            workloadProcess = process
            startTimeout = .now() + .nanoseconds(Int64(Limits.startTimeout.nanoseconds))
            findPorts()
            portProxy?.programRuns(timeout: MonotonicTime.current() + Limits.startTimeout)
        case .message(.finish, _): finish()
        case .launcherEnded:
            isOrphan = stage != .stopping
            finish()
            drain?.schedule.interrupt()
        case .message(.stopDraining, _): drain?.schedule.interrupt()
        case .message(.rewriteFiles, _): rewriteFiles()
        case .clockStepped: feed(.clockStepped)
        case .seesRefusedDials: feed(.seesRefusedDials)
        case .dialsRefused(let dials): refused(dials)
        case .dialsHeld(let dials): held(dials)
        case .packetsHeld(let packets): judge(packets)
        case .failed(let why): fail(why)
        }
    }

    private func open(_ network: SidecarNetwork, tap: Int32?) {
        self.network = network
        self.tap = tap
        do {
            for case let range? in [range, core.ranges.alias] where network.datapath == .veth {
                try names.open(meshListeners, at: range.nameService)
            }
        } catch {
            return fail("the name service can't be opened: \(error)")
        }
        // A program that runs already may have taken such an address.
        do { try names.openLoopback(core.configuration, sockets: sockets) } catch {
            logger.warning("\(error)")
        }
        if network.hasIPv6 { feed(.hasIPv6) }
        for port in core.configuration.servesNamed.sorted() where port.protocol == .tcp { probe(port) }
        if let credential = earlyCredential.take() { adopt(credential) }
    }

    /// The workload may run once names resolve, its configured listeners are there, peers can be reached and
    /// reach us, and its state, where it has one, can be opened.
    func becomeReady() {
        guard stage == .starting, network != nil || isGateway, credentials != nil, !isStateAwaited,
            !isMeetingCallees()
        else { return }
        stage = .ready
        idleMemory.worked()
        startStack()
        startDiscovery()
        // `mesh forward` asks as soon as it hears of it, and a program shouldn't wait for this.
        if isGateway { openAdmin() }
        tellLauncher(.ready)
        if !isGateway { openAdmin() }
        logger.info(
            "\(workload) ready \(network.map { "on \($0.datapath.rawValue)" } ?? "without a program")")
        if SecretMemory.pages.unlocked > 0 {
            logger.warning("keys may be swapped out: raise the limit of locked memory (ulimit -l) to 64 KiB")
        }
    }

    private func openAdmin() {
        let path = instanceDirectory + "/" + MeshPaths.adminSocketName
        do {
            try AdminSocket.open(path: path, on: loop, answer: { [unowned self] in respond(to: $0, $1) })
                .assumeIsolated().whenSuccess { self.admin = $0 }
        } catch {
            logger.error("\(error)")
        }
    }

    /// Fills a new instance directory. Local peers find no socket there, and connect by TCP instead.
    private func rewriteFiles() {
        guard stage == .ready else { return }
        if !launch.logsToStandardError {
            let path: String = instanceDirectory + "/" + MeshPaths.sidecarLogName
            let log: Int32 = Glibc.open(path, O_WRONLY | O_CREAT | O_APPEND | O_CLOEXEC, 0o600)
            if log >= 0 {
                dup2(log, STDERR_FILENO)
                close(log)
            }
        }
        logger.warning("\(instanceDirectory) was removed, and is made again")
        saveConfiguration(core.configuration)
        if let addresses = core.savedAddresses { persist(addresses) }
        if let policy = core.signedPolicy { keep(policy: policy.encoded) }
        admin?.close()
        openAdmin()
    }

    // MARK: The end

    /// The sidecar can't serve its workload.
    func fail(_ why: String) {
        logger.error("\(why)")
        guard stage == .starting else { return }
        tellLauncher(.failed(why))
        exit(1)
    }

    /// Resets the flows that are left, and closes sessions and records.
    func stopAtOnce() {
        stage = .stopping
        peerListener?.close()
        let bound = NIOLoopBound(self, eventLoop: loop)
        loop.scheduleTask(in: .milliseconds(1500)) { bound.value.end() }
        feed(.stop)
    }

    /// The core has stopped. This turn's output leaves in the tasks that are queued already, and the last spans in a moment.
    func stopped() {
        let bound = NIOLoopBound(self, eventLoop: loop)
        loop.execute {
            bound.value.loop.execute {
                guard let spans = bound.value.spans else { return bound.value.endAfterSpans() }
                spans.drain(atMost: .milliseconds(500)) { bound.value.endAfterSpans() }
            }
        }
    }

    private func endAfterSpans() { end() }

    private func end() -> Never {
        closeState()
        if !records.close(atMost: .milliseconds(500)) {
            logger.error("the disk is too slow, records are lost")
        }
        admin?.close()
        stack?.stop()
        if isOrphan { _ = try? removeTree(instanceDirectory) }
        exit(0)
    }

    func tellLauncher(_ message: SidecarMessage, _ descriptors: [Int32] = []) {
        let bytes = message.encoded()
        if mesh_send(Sidecar.launcherSocket, bytes, bytes.count, descriptors, descriptors.count) < 0 {
            logger.error("\(SystemError("message to mesh-launch"))")
        }
    }
}
