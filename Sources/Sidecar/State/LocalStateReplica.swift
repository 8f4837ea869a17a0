import Glibc
import Identity
import Logging
import NIOCore
import Primitives
import ReplicatedState
import SidecarLogic
import SidecarProtocol
import StateFiles
import SystemIO
import Transport
import Workloads

/// This instance's replica of the Redis-compatible store at `state.mesh`. Manages the replica's directory, its process, and its
/// messages to other replicas.
final class LocalStateReplica {
    private let driver: SidecarDriver
    private var stateSlot: LockedReplicaDirectory?
    /// How this replica creates or joins the Raft group if the store is strongly consistent; nil if the store is eventually consistent.
    private var bootstrap: RaftGroupFile.StartupRole?
    private(set) var isLeader = false
    private(set) var stateTrouble: RaftGroupProblem?
    private(set) var state: StateProcessController?
    /// Whether the state store is still loading its files and the launch is still waiting for that.
    private(set) var isLoading = false

    init(_ driver: SidecarDriver) { self.driver = driver }

    /// Whether this replica belongs to a strongly consistent store. Also true for a witness, which votes but holds no data.
    var isStrong: Bool { bootstrap != nil }

    var hasSlot: Bool { stateSlot != nil }

    var slotNumber: UInt32? { stateSlot?.number }

    /// Locks a data directory for this replica, and starts the store's process. Call this before requesting the sidecar's
    /// certificate, because the request includes the number of the locked directory.
    func acquireDataDirectory() throws(SystemError) {
        guard driver.core.configuration.hasState else { return }
        let directory = driver.paths.stateDataDirectory(driver.workload)
        let slot = try LockedReplicaDirectory.lockFirstFreeDirectory(in: directory)
        stateSlot = slot
        state = StateProcessController(
            directory: slot.directory, sockets: driver.socketEvents,
            tellLauncher: { [unowned self] in driver.launcher.send($0, $1) },
            handler: { [unowned self] in handle($0) })
        state?.startProcess()
        if driver.core.configuration.consistency == .witness {
            bootstrap = .joins
            return
        }
        guard driver.core.configuration.consistency == .strong else { return }
        do {
            // If there are several hosts, only a host that has the domain's root key may create the Raft group, unless `mesh
            // state init` has allowed it. This keeps two hosts from creating separate groups on their own.
            let mayFound =
                access(driver.paths.rootKeyFile, F_OK) == 0
                || access(driver.paths.nodeConfigurationFile, F_OK) != 0
            bootstrap = try RaftGroupFile.chooseAndRecordStartupRole(
                inDirectory: directory, replicaName: slot.name, mayCreateGroup: mayFound)
        } catch {
            throw SystemError(
                "cannot determine the state store's cluster membership: \(error.stage)", code: error.code)
        }
        if bootstrap == .unknown {
            let text: String =
                "waiting for an existing replica of the state; if there is none, "
                + "run \"mesh state init \(driver.workload)\" on one host"
            driver.logger.warning("\(text)")
        }
    }

    /// Starts the replica. Called when `SidecarCore` requests the listener for `state.mesh` and the network namespaces exist.
    func start() {
        guard let state, state.settings == nil, let stateSlot,
            let domain = driver.identity.credentials?.current.bundle.id,
            let eventual = StateGroupID(ReplicaGroupID.forEventualState(of: driver.workload, in: domain)),
            let strong = StateGroupID(ReplicaGroupID.forStrongState(of: driver.workload, in: domain))
        else { return }
        let founds: UInt64? = if case .founds(let group) = bootstrap { group } else { nil }
        state.sendSettings(
            StateStoreProcessSettings(
                workload: driver.workload.description, path: stateSlot.directory.path,
                replica: stateSlot.name,
                group: isStrong ? strong : eventual, otherGroup: isStrong ? eventual : strong,
                configuration: driver.core.configuration.state,
                address: driver.range.stateEndpoint.description,
                isStrong: isStrong,
                founds: founds, isGuest: driver.launch.joins && !driver.identity.isManaged,
                isWitness: driver.core.configuration.consistency == .witness))
        isLoading = true
        // If the store is still loading its log after this timeout, start the workload anyway. The workload's first command to
        // the store then blocks.
        driver.socketEvents.schedule(.nanoseconds(Int64(Limits.stateStartTimeout.nanoseconds))) {
            [unowned self] in
            markStateLoaded()
        }
    }

    private func handle(_ event: StateProcessController.Event) {
        switch event {
        case .report(let report): handle(report)
        case .listens(let listens): driver.submitToCore(listens ? .stateBegan : .stateEnded)
        case .ended(let why): handleStateProcessExit(reason: why)
        case .lost(let why):
            // Exit, so that the launcher starts a replacement sidecar.
            driver.logErrorAndFailStartup("cannot save the state: \(why)")
            exit(1)
        }
    }

    private func handle(_ report: StateProcessReport) {
        switch report {
        case .send(let message, let replica): driver.submitToCore(.replicate(message, to: replica))
        case .published(let channel, let text): driver.channels.publish((channel, text))
        case .opened:
            stateTrouble = nil
            markStateLoaded()
        case .leads(let leads):
            isLeader = leads
            // If this replica was to create the Raft group and is now the leader, the group is on disk. So mark the group as created.
            if leads, case .founds = bootstrap { markRaftGroupCreated() }
        case .told(let text):
            driver.logger.notice("\(text)")
            driver.launcher.send(.refused(text))
        case .troubled(let trouble): stateTrouble = trouble
        case .log(let level, let text): driver.logger.log(level: Logger.Level(level), "\(text)")
        case .began, .failed, .role, .startScripts, .endScripts, .working: break
        }
    }

    /// Handles the exit of the state process. During startup this fails the launch. Later, the program keeps running but loses
    /// its connections to the state store.
    private func handleStateProcessExit(reason why: String?) {
        isLeader = false
        let text =
            why.map { "cannot save the state: \($0)" } ?? "the state process crashed or was killed"
        guard driver.stage != .starting else { return driver.logErrorAndFailStartup(text) }
        guard stateTrouble?.text != text else { return }
        stateTrouble = RaftGroupProblem(
            kind: .ended, text: text,
            fix: "the state process restarts from its saved data; clients must reconnect")
        driver.logger.error("\(text); restarting from saved data")
        driver.launcher.send(.refused("\(text); restarting from saved data"))
    }

    /// Tells the state process that this replica is leaving. Other replicas may still need this replica, so `isLeader` stays true
    /// until the state process reports otherwise.
    func tellStateProcessToLeave() {
        guard let state else { return }
        isLeader = true
        state.send(.leave)
    }

    /// Waits up to a timeout for the state process to write its files. Then unlocks the directory, unless the sidecar is exiting.
    func close() {
        guard let state = state.take() else { return }
        if !state.close(atMost: .seconds(2)) {
            driver.logger.error(
                "timed out saving the state to disk; the next start will recover from the log")
        }
        // Skip the remaining cleanup if the sidecar is exiting anyway.
        guard driver.stage != .stopping else { return }
        state.stopAndReleaseDirectory()
        stateSlot = nil
        isLeader = false
    }

    private func markRaftGroupCreated() {
        do { try RaftGroupFile.markGroupCreated(in: driver.paths.stateDataDirectory(driver.workload)) } catch
        {
            driver.logger.warning("cannot save the state store's cluster membership: \(error)")
        }
    }

    private func markStateLoaded() {
        guard isLoading else { return }
        isLoading = false
        driver.reportReadyIfStartupComplete()
    }

    func listenForClients() {
        guard let network = driver.network, let state, driver.core.configuration.consistency != .witness
        else { return }
        if network.datapath == .slirp {
            return driver.tap.addListener(driver.range.stateEndpoint.address, VirtualAddressRange.statePort)
        }
        do {
            let socket = try driver.dials.meshListeners.claimOrBindSocket(at: driver.range.stateEndpoint)
            state.listen(socket)
        } catch {
            driver.logger.error("cannot listen on state.mesh: \(error)")
        }
    }
}
