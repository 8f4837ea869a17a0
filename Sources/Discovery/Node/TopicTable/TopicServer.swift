// The node's server for discovery topics, through which sidecars find each other. The server passes its clients' messages to the
// `TopicTable` state machine, and performs the actions that the table requests.

import CLinuxShims
import Glibc
import Identity
import Logging
import NIOCore
import NIOPosix
import NodeLogic
import Primitives
import SidecarProtocol
import SystemIO
import Transport
import Workloads

final class TopicServer: ServerConnectionDelegate, NeighboursDelegate {
    private enum WatchedProcess {
        case client(TopicTable.ClientConnectionID, process: Int32)
        case launcher(InstanceID)
    }

    let directory: RuntimeDirectory
    let sockets: NodeSockets
    private let watch: ProcessExitWatcher
    let eventLoop: any EventLoop
    let logger: Logger
    private(set) var table = TopicTable(ownUserID: geteuid())
    private var socket: UnixSocketServer?
    private(set) var connections: [TopicTable.ClientConnectionID: AcceptedConnection] = [:]
    private var watched: [ProcessExitWatcher.Token: WatchedProcess] = [:]
    private var watchedClients: Set<TopicTable.ClientConnectionID> = []
    private(set) var directories: InstanceDirectoryTracker
    private var memory: TombstoneFile
    private(set) var neighbours: NeighbourConnections?
    private(set) lazy var pools: PoolConnections = PoolConnections(self)
    private var configurationProblem = ""
    private var askingForReload: [TopicTable.ClientConnectionID] = []
    private var waitingForReload: [TopicTable.ClientConnectionID] = []
    private var trustStamp: [TrustDomainStorage.FileVersion] = []
    private(set) var bundle: TrustBundle?
    private var isRestoringPolicy = false
    private var policyRetry: Scheduled<Void>?
    private lazy var notice = IssuerPolicyNotifier(path: directory.paths.issuerSocket, eventLoop: eventLoop)
    private var deadline: (time: MonotonicTime, timer: Scheduled<Void>)?
    var idleTimer: Scheduled<Void>?

    private init(
        _ directory: RuntimeDirectory, _ sockets: NodeSockets, watch: ProcessExitWatcher, logger: Logger,
        eventLoop: any EventLoop
    ) {
        self.directory = directory
        self.sockets = sockets
        self.watch = watch
        self.logger = logger
        self.eventLoop = eventLoop
        directories = InstanceDirectoryTracker(paths: directory.paths)
        memory = TombstoneFile(paths: directory.paths)
    }

    /// Creates the server and starts serving. The process exits if the socket can't be served.
    static func start(
        _ directory: RuntimeDirectory, _ sockets: NodeSockets, watch: ProcessExitWatcher, logger: Logger,
        issuerLog: Int32, on eventLoop: any EventLoop
    ) -> NIOLoopBound<TopicServer> {
        let started = eventLoop.submit {
            let server = TopicServer(
                directory, sockets, watch: watch, logger: logger, eventLoop: eventLoop)
            server.serve()
            IssuerLogForwarder.startForwarding(from: issuerLog, to: logger, on: eventLoop)
            return NIOLoopBound(server, eventLoop: eventLoop)
        }
        do { return try started.wait() } catch {
            logger.critical("cannot start the node: \(error)")
            exit(NodeProgram.failure)
        }
    }

    private func serve() {
        let socket = UnixSocketServer(
            eventLoop: eventLoop, connectionCountMaximum: Limits.nodeClientsMaximum, delegate: self)
        self.socket = socket
        passInputToTopicTable(.savedZone(ZoneFile.read(directory.paths, logger)))
        let logger = logger
        // Accept connections on a duplicate of the listening socket. Before an idle node exits, it can then still poll the
        // original descriptor for waiting clients.
        socket.startAccepting(on: fcntl(sockets.topics, F_DUPFD_CLOEXEC, 0)).whenFailure { error in
            logger.critical("cannot listen on the topics socket: \(error)")
            exit(NodeProgram.failure)
        }
        updateIdleTimer()
    }

    /// Applies the node's config file, and connects to other hosts' nodes as it specifies. An invalid file is logged and not applied.
    func applyConfiguration(_ configuration: NodeConfigurationFile.LoadResult) {
        configurationProblem = ""
        switch configuration {
        case .absent: applyConfiguration(NodeConfiguration())
        case .invalid(let problem):
            configurationProblem = problem
            for line in problem.split(separator: "\n") { logger.error("\(line)") }
            let instead =
                neighbours == nil ? "this node won't connect to other hosts" : "keeping the previous config"
            logger.error("the config file was not applied: \(instead)")
        case .read(let configuration): applyConfiguration(configuration)
        }
    }

    private func applyConfiguration(_ configuration: NodeConfiguration) {
        defer { updateIdleTimer() }
        passInputToTopicTable(.zone(configuration.zone.last.flatMap { Zone($0) }))
        if let neighbours { return neighbours.reconfigure(to: configuration) }
        guard !configuration.listen.isEmpty || !configuration.otherSeeds.isEmpty else { return }
        let neighbours = NeighbourConnections(
            configuration, directory.paths, logger: logger, on: eventLoop, delegate: self)
        self.neighbours = neighbours
        do throws(FileError) { try neighbours.calls.listenForSidecars(directory) } catch {
            logger.error("\(error)")
        }
        neighbours.start()
    }

    // MARK: Reload

    func beginReload() {
        waitingForReload += askingForReload
        askingForReload = []
    }

    func reload(_ configuration: NodeConfigurationFile.LoadResult) {
        applyConfiguration(configuration)
        if configurationProblem.isEmpty { logger.info("reloaded the config file") }
        for client in waitingForReload {
            perform(
                .send(
                    client,
                    configurationProblem.isEmpty ? .status(table.status) : .refused(currentConfigurationError)
                ))
        }
        waitingForReload = []
    }

    /// The config file's error, or else the errors that prevent listening, shortened to fit in a message. Empty if there are none.
    private var currentConfigurationError: String {
        let problem = configurationProblem.isEmpty ? neighbours?.listenErrors ?? "" : configurationProblem
        return String(problem.prefix(Limits.logLineBytesMaximum / 4))
    }

    func reloadTrustBundle() { reloadTrustIfChanged() }
    func handleTopicTableInput(_ input: TopicTable.Input) {
        passInputToTopicTable(input)
        switch input {
        case .hostIsLinked, .reachable:
            neighbours?.updateKnownHosts(table.knownHostsWithPresence(at: .current()))
        default: break
        }
    }
    var hosts: [KnownHost] { table.knownHostsWithPresence(at: .current()) }
    var revokedKeyIDs: Set<[UInt8]> { table.revokedIssuers }
    var indirectCallees: [RelayedCalleeIdentifiers] { table.calleesOnUnconnectedHosts }

    func isPeerRemovedFromDomain(_ link: NeighbourLink) -> Bool {
        link.isCertifiedByAny(table.revokedIssuers)
    }
    func messagesForRemovedHost(after message: NodeMessage?) -> [NodeMessage] {
        table.policyMessagesForRemovedHost(after: message)
    }

    var isSearchedOnInternet: Bool {
        neighbours?.isGuest != true && table.signedPolicy?.document.discovery == .internet
    }

    // MARK: Connections

    func clientDidConnect(_ connection: AcceptedConnection) {
        let client = TopicTable.ClientConnectionID(number: connection.number)
        connections[client] = connection
        passInputToTopicTable(.connected(client, userID: connection.peer.userID))
    }

    func didReceiveFrame(_ frame: [UInt8], from connection: AcceptedConnection) {
        let client = TopicTable.ClientConnectionID(number: connection.number)
        let message: ClientMessage
        do { message = try ClientMessage(canonical: frame) } catch {
            logger.warning("process \(connection.peer.processID) sent a malformed message: \(error)")
            connection.send(NodeMessage.refused("malformed message: \(error)").encoded())
            connection.close()
            return
        }
        switch message {
        case .register, .renew:
            reloadTrustIfChanged()
            watchProcess(of: connection, client)
            sendTrustBundleSequence(to: [client])
        case .subscribe, .policy, .status, .pool: reloadTrustIfChanged()
        default: break
        }
        passInputToTopicTable(.message(client, message))
    }

    func clientDidDisconnect(_ connection: AcceptedConnection, reason: String) {
        let client = TopicTable.ClientConnectionID(number: connection.number)
        connections[client] = nil
        logger.debug("process \(connection.peer.processID) is disconnected: \(reason)")
        passInputToTopicTable(.disconnected(client))
        // If the client's process can't be watched, treat its disconnection as its exit.
        if !watchedClients.contains(client) { passInputToTopicTable(.processEnded(client)) }
    }

    // MARK: Processes

    private func watchProcess(of connection: AcceptedConnection, _ client: TopicTable.ClientConnectionID) {
        guard !watchedClients.contains(client) else { return }
        guard let pidfd = try? connection.openPidfd(), let token = watch.watch(pidfd: pidfd) else {
            logger.warning("cannot monitor process \(connection.peer.processID)")
            return
        }
        watched[token] = .client(client, process: connection.peer.processID)
        watchedClients.insert(client)
    }

    func handleProcessExit(_ token: ProcessExitWatcher.Token) {
        switch watched.removeValue(forKey: token) {
        case .client(let client, let process)?:
            watchedClients.remove(client)
            neighbours?.calls.removeProcess(process)
            passInputToTopicTable(.processEnded(client))
        case .launcher(let instance)?:
            if let directory = directories.recordLauncherExit(instance) {
                removeAbandonedDirectory(directory)
            }
            updateIdleTimer()
        case nil: break
        }
    }

    // MARK: Topic table

    private func passInputToTopicTable(_ input: TopicTable.Input) {
        var effects: [TopicTable.Effect] = []
        table.handle(input, at: .current(), effects: &effects)
        for effect in effects { perform(effect) }
        scheduleTableTimer()
        updateIdleTimer()
    }

    private func perform(_ effect: TopicTable.Effect) {
        switch effect {
        case .send(let client, .status(var status)):
            status.processID = getpid()
            status.configurationProblem = currentConfigurationError
            neighbours?.fillReachabilityFields(of: &status)
            connections[client]?.send(NodeMessage.status(status).encoded())
        case .send(let client, let message): connections[client]?.send(message.encoded())
        case .persist(let bytes): appendInstanceRecordToDisk(bytes)
        case .persistPolicy: persistPolicies()
        case .instanceCame(let instance, let path, let launcher):
            trackInstanceDirectory(instance, path, launcher: launcher)
        case .instanceLeft(let instance, _):
            if let directory = directories.removableDirectoryAfterSidecarExit(of: instance) {
                removeAbandonedDirectory(directory)
            }
        case .tell(let neighbour, let message): neighbours?.send(message, to: neighbour)
        case .replace(let neighbour, let reason):
            neighbours?.replaceMisbehavingNeighbour(neighbour, because: reason)
        case .dismiss(let guest, let reason): neighbours?.disconnectGuest(guest, because: reason)
        case .reload(let client):
            askingForReload.append(client)
            // Send SIGHUP, so that the main thread reloads the config. Running the config compiler here would block the event loop.
            kill(getpid(), SIGHUP)
        case .invite(let client, let secret, let duration, let addresses):
            guard let neighbours = listeningNeighbours(orRefuse: client) else { return }
            do throws(FileError) {
                try neighbours.startAcceptingJoinRequests(secret: secret, for: duration, at: addresses)
            } catch {
                return perform(.send(client, .refused("\(error)")))
            }
            perform(.send(client, .status(table.status)))
        case .awaitLink(let client, let secret):
            guard let neighbours = listeningNeighbours(orRefuse: client),
                let process = connections[client]?.peer.processID
            else { return }
            neighbours.calls.passConnections(presenting: secret, toProcess: process)
            perform(.send(client, .status(table.status)))
        case .pool(let effect): pools.perform(effect)
        case .listen(let topics): neighbours?.presence.announceSubscriptions(topics)
        case .seek(let host, let endpoints): neighbours?.probeHost(host, at: endpoints)
        case .miss(let hosts): neighbours?.presence.announceMissingHosts(announcementIDs: hosts)
        case .persistHosts(let bytes): persistKnownHosts(bytes)
        case .persistZone(let zone): ZoneFile.save(zone, directory.paths, logger)
        case .probe(let neighbour, let port): neighbours?.probeNeighbourPort(neighbour, port: port)
        case .wasProbed(let neighbour, let isReached, let seenAt):
            neighbours?.handleProbeResult(from: neighbour, isReached: isReached, seenAt: seenAt)
        case .renewIssuer(let neighbour, let request):
            neighbours?.handleCertificateRenewalRequest(from: neighbour, request: request)
        case .takeIssuer(let certificate):
            neighbours?.installCertificate(certificate) { [unowned self] in reloadTrustIfChanged() }
        case .answers(let client, let topic, let key, let instance):
            guard let process = connections[client]?.peer.processID else { return }
            neighbours?.registerSidecarKey(process, topic, key, of: instance)
        case .awaits(let client, let number):
            guard let process = connections[client]?.peer.processID else { return }
            neighbours?.calls.expectReverseConnection(forProcess: process, callbackID: number)
        case .relay(let neighbour, let callees, let isAll):
            neighbours?.relays.registerNeighbourSidecars(callees, replacingAll: isAll, of: neighbour)
        case .isRelay(let neighbour, let isWilling):
            neighbours?.handleRelayReply(from: neighbour, isWillingToRelay: isWilling)
        case .fetch(let client, let number, let neighbour):
            guard let endpoint = neighbours?.endpointForFetching(from: neighbour) else { return }
            perform(.send(client, .reach(.fetch(number, at: [endpoint]))))
        case .passOn(let number, let callee, let neighbour):
            neighbours?.fetchConnectionWaitingAtRelay(number, for: callee, from: neighbour)
        case .stop: stop("`mesh node stop`")
        case .log(let level, let text): logger.log(level: Logger.Level(level), "\(text)")
        }
    }

    private func listeningNeighbours(orRefuse client: TopicTable.ClientConnectionID) -> NeighbourConnections?
    {
        if let neighbours, neighbours.isListening { return neighbours }
        perform(
            .send(
                client, .refused("this node has no listen address, so no host can join; see mesh node status")
            ))
        return nil
    }

    private func scheduleTableTimer() {
        guard let next = table.nextDeadline else {
            deadline?.timer.cancel()
            deadline = nil
            return
        }
        guard deadline?.time != next else { return }
        deadline?.timer.cancel()
        let duration = next - MonotonicTime.current()
        let timer = eventLoop.assumeIsolated().scheduleTask(
            in: .nanoseconds(Int64(clamping: duration.nanoseconds))
        ) {
            self.deadline = nil
            self.passInputToTopicTable(.deadline)
        }
        deadline = (next, timer)
    }

    // MARK: Files

    private func reloadTrustIfChanged() {
        let stamp = TrustDomainStorage.publicFileVersions(directory.paths)
        guard stamp != trustStamp || !table.hasTrust else { return }
        do {
            guard let published = try TrustDomainStorage.readPublicData(in: directory.paths) else { return }
            let former = bundle
            trustStamp = stamp
            bundle = published.bundle
            passInputToTopicTable(.trust(published.bundle, published.discoveryKey))
            if let former {
                sendTrustBundleSequence(to: watchedClients)
                neighbours?.handleTrustChange(published.bundle, after: former)
            } else {
                loadSavedInstanceRecords()
                restorePolicy()
                loadKnownHostsFile()
            }
        } catch {
            logger.error("\(error)")
        }
    }

    /// Sends `clients` the sequence number of the trust bundle (the list of the domain's roots), so that outdated sidecars renew
    /// their certificates at once. Does nothing unless the bundle contains signed changes to the set of managers.
    private func sendTrustBundleSequence(to clients: Set<TopicTable.ClientConnectionID>) {
        guard let bundle, !bundle.roster.statements.isEmpty else { return }
        for client in clients { perform(.send(client, .trust(sequence: bundle.sequence))) }
    }

    private func loadSavedInstanceRecords() {
        do {
            guard let bytes = try memory.readSavedRecords() else { return }
            let (memories, isWhole) = try ExitedInstanceRecord.decodeList(bytes)
            if !isWhole {
                logger.notice(
                    """
                    cannot read the end of \(directory.paths.nodeMemoryFile); \
                    restoring only part of the node's saved state
                    """)
            }
            passInputToTopicTable(.saved(memories))
        } catch {
            // Continue without the saved state. Some instances that have exited may then be listed again until their
            // announcements expire.
            logger.error("ignoring \(directory.paths.nodeMemoryFile): \(error); starting without saved state")
        }
    }

    private func restorePolicy() {
        isRestoringPolicy = true
        defer { isRestoringPolicy = false }
        do {
            for bytes in try PolicyFiles.readPoliciesInForce(directory.paths) {
                passInputToTopicTable(.savedPolicy(bytes))
            }
            for bytes in try PolicyFiles.readSupersededPolicies(in: directory.paths) {
                table.loadSavedSupersededPolicy(bytes)
            }
        } catch {
            // Continue without the policy, which a neighbouring node may send again. Until then, a sidecar that needs the policy
            // and has no copy of it may block traffic.
            logger.error("\(error)")
        }
    }

    private func loadKnownHostsFile() {
        let path = directory.paths.knownHostsFile
        do throws(FileError) {
            guard let bytes = try FileBytes.readPrivate(path, limit: Limits.hostsFileBytesMaximum) else {
                return
            }
            passInputToTopicTable(.savedHosts(bytes))
            neighbours?.updateKnownHosts(table.knownHostsWithPresence(at: .current()))
        } catch { logger.error("\(error)") }
    }

    /// Saves the known hosts without syncing, because this node learns of the running hosts again when it next connects.
    private func persistKnownHosts(_ bytes: [UInt8]) {
        let path = directory.paths.knownHostsFile
        do throws(FileError) {
            try Directory.makePrivate(Directory.parent(of: path))
            try FileBytes.replace(path, with: bytes, isDurable: false)
        } catch { logger.error("\(error)") }
        neighbours?.updateKnownHosts(table.knownHostsWithPresence(at: .current()))
    }

    private func persistPolicies() {
        if isRestoringPolicy { return }
        let isRetry = policyRetry != nil
        policyRetry?.cancel()
        policyRetry = nil
        do {
            try PolicyFiles.savePoliciesInForce(table.signedPolicies.map(\.encoded), in: directory.paths)
            notice.notifyPolicyChanged()
            try PolicyFiles.saveReplacedPolicies(table.replacedPolicies.map(\.encoded), directory.paths)
        } catch {
            // Keep retrying, because the issuer and the runner learn of revocations only from these files.
            if !isRetry { logger.error("cannot save the policy yet: \(error); retrying every 2 s") }
            policyRetry = eventLoop.assumeIsolated().scheduleTask(in: .seconds(2)) { self.persistPolicies() }
        }
        neighbours?.disconnectRevokedNeighbours(keyIDs: table.revokedIssuers)
        neighbours?.startOrStopDHTDiscovery()
        // Have the issuer recheck the signed changes to the set of managers. Under the new policy, a host's attempt to take over
        // as manager may have become acceptable.
        neighbours?.scheduleStatementImport()
    }

    private func appendInstanceRecordToDisk(_ bytes: [UInt8]) {
        do {
            try memory.append(bytes) { table.encodedInstanceRecords(at: .current()) }
        } catch {
            logger.error("\(error)")
        }
    }

    private func trackInstanceDirectory(_ instance: InstanceID, _ path: String, launcher: Int32) {
        var isWatched = false
        if launcher > 0 {
            let pidfd = mesh_pidfd_open(launcher)
            let token = pidfd < 0 ? nil : watch.watch(pidfd: pidfd)
            let problem = ProcessWatchError(errno)
            if let token {
                watched[token] = .launcher(instance)
                isWatched = true
            } else if problem != .hasEnded {
                // This node can't watch the launcher process, which may still be running. So leave the removal of the instance's
                // directory to that launcher or to a later launch.
                return logger.warning("launcher \(launcher) \(problem)")
            }
        }
        if !directories.startTracking(instance, directory: path, isLauncherRunning: isWatched) {
            logger.notice("\(path) isn't the directory of instance \(instance); it won't be removed")
        }
    }

    private func removeAbandonedDirectory(_ path: String) {
        do {
            guard try removeTree(path) else { return }
            logger.info("removed \(path), which its launcher left behind")
        } catch {
            logger.error("\(error)")
        }
    }
}
