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

/// This instance's replica of `state.mesh`: its directory, its process, and its messages to other replicas.
final class LocalReplica {
    private let driver: Driver
    private var stateSlot: StateSlot?
    /// How a strong state's group begins.
    private var stateFounding: GroupFile.Beginning?
    private(set) var leadsState = false
    private(set) var stateTrouble: GroupTrouble?
    private(set) var state: StateService?
    /// True until the state has read its files, or the launch stops waiting for that.
    private(set) var isStateAwaited = false

    init(_ driver: Driver) { self.driver = driver }

    /// Whether the state is strong, or this replica is a witness.
    var isStrong: Bool { stateFounding != nil }

    var hasSlot: Bool { stateSlot != nil }

    var slotNumber: UInt32? { stateSlot?.number }

    /// Takes a directory for this replica, before the certificate is asked for, which names its slot.
    func takeStateSlot() throws(SystemError) {
        guard driver.core.configuration.hasState else { return }
        let directory = driver.paths.stateDataDirectory(driver.workload)
        let slot = try StateSlot.take(in: directory)
        stateSlot = slot
        state = StateService(
            directory: slot.directory, sockets: driver.socketEvents,
            tellLauncher: { [unowned self] in driver.launcher.tellLauncher($0, $1) },
            handler: { [unowned self] in handle($0) })
        state?.start()
        if driver.core.configuration.consistency == .witness {
            stateFounding = .joins
            return
        }
        guard driver.core.configuration.consistency == .strong else { return }
        do {
            // With other hosts about, one of them might begin a group of its own. One host alone has the domain's root.
            let mayFound =
                access(driver.paths.rootKeyFile, F_OK) == 0
                || access(driver.paths.nodeConfigurationFile, F_OK) != 0
            stateFounding = try GroupFile.beginning(in: directory, of: slot.name, mayFound: mayFound)
        } catch {
            throw SystemError("the state's group isn't known: \(error.stage)", code: error.code)
        }
        if stateFounding == .unknown {
            driver.logger.warning(
                "the state waits for a replica that has it: if there is none yet, say \"mesh state init \(driver.workload)\" on one host"
            )
        }
    }

    /// Called once the listener for `state.mesh` is wanted, possibly before the namespaces exist.
    func startState() {
        guard let state, state.settings == nil, let stateSlot,
            let domain = driver.identity.credentials?.current.bundle.id,
            let eventual = StateGroup(ReplicaGroup.eventual(of: driver.workload, in: domain)),
            let strong = StateGroup(ReplicaGroup.strong(of: driver.workload, in: domain))
        else { return }
        let founds: UInt64? = if case .founds(let group) = stateFounding { group } else { nil }
        state.begin(
            StateSettings(
                workload: driver.workload.description, path: stateSlot.directory.path,
                replica: stateSlot.name,
                group: isStrong ? strong : eventual, otherGroup: isStrong ? eventual : strong,
                configuration: driver.core.configuration.state, address: driver.range.state.description,
                isStrong: isStrong,
                founds: founds, isGuest: driver.launch.joins && !driver.identity.isKept,
                isWitness: driver.core.configuration.consistency == .witness))
        isStateAwaited = true
        // A long log is read while the workload begins, whose first command waits.
        driver.socketEvents.later(.nanoseconds(Int64(Limits.stateStartTimeout.nanoseconds))) {
            [unowned self] in
            stateCame()
        }
    }

    private func handle(_ event: StateService.Event) {
        switch event {
        case .report(let report): handle(report)
        case .listens(let listens): driver.feed(listens ? .stateBegan : .stateEnded)
        case .ended(let why): stateEnded(why)
        case .lost(let why):
            // The launcher starts the next sidecar.
            driver.fail("the state can't be saved: \(why)")
            exit(1)
        }
    }

    private func handle(_ report: StateProcessReport) {
        switch report {
        case .send(let message, let replica): driver.feed(.replicate(message, to: replica))
        case .published(let channel, let text): driver.channels.publish((channel, text))
        case .opened:
            stateTrouble = nil
            stateCame()
        case .leads(let leads):
            leadsState = leads
            // A leader has the group on its disk.
            if leads, case .founds = stateFounding { confirmGroup() }
        case .told(let text):
            driver.logger.notice("\(text)")
            driver.launcher.tellLauncher(.refused(text))
        case .troubled(let trouble): stateTrouble = trouble
        case .log(let level, let text): driver.logger.log(level: Logger.Level(level), "\(text)")
        case .began, .failed, .role, .startScripts, .endScripts, .working: break
        }
    }

    /// The state's end fails a launch. Once the program runs, only its connections to the state end.
    private func stateEnded(_ why: String?) {
        leadsState = false
        let text =
            why.map { "the state can't be saved: \($0)" } ?? "the state's process has crashed or was killed"
        guard driver.stage != .starting else { return driver.fail(text) }
        guard stateTrouble?.text != text else { return }
        stateTrouble = GroupTrouble(
            kind: .ended, text: text,
            fix: "it is started again from its directory; its clients have to connect again")
        driver.logger.error("\(text); it is started again from its directory")
        driver.launcher.tellLauncher(.refused("\(text); it is started again from its directory"))
    }

    /// Other replicas may need this one for a moment more, and are told that it ends.
    func leaveState() {
        guard let state else { return }
        leadsState = true
        state.send(.leave)
    }

    /// Waits until the state has written its files, and unlocks its directory.
    func closeState() {
        guard let state = state.take() else { return }
        if !state.close(atMost: .seconds(2)) {
            driver.logger.error("the disk is too slow, the next start takes the state's end from its log")
        }
        // A sidecar that is about to exit has nobody left to tell.
        guard driver.stage != .stopping else { return }
        state.release()
        stateSlot = nil
        leadsState = false
    }

    private func confirmGroup() {
        do { try GroupFile.confirm(in: driver.paths.stateDataDirectory(driver.workload)) } catch {
            driver.logger.warning("the state's group: \(error)")
        }
    }

    private func stateCame() {
        guard isStateAwaited else { return }
        isStateAwaited = false
        driver.becomeReady()
    }

    func listenForState() {
        guard let network = driver.network, let state, driver.core.configuration.consistency != .witness
        else { return }
        if network.datapath == .slirp {
            return driver.tap.listenInStack(driver.range.state.address, MeshRange.statePort)
        }
        do {
            let socket = try driver.dials.meshListeners.open(driver.range.state)
            state.listen(socket)
        } catch {
            driver.logger.error("no listener for the state: \(error)")
        }
    }
}
