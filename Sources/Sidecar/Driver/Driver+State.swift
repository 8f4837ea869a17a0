// The workload's state at `state.mesh`: its directory, its service, and its way to the other replicas.

import CLinuxShims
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

extension Driver {
    /// Takes a directory for this replica, before the certificate is asked for, which names its slot.
    func takeStateSlot() throws(SystemError) {
        guard core.configuration.hasState else { return }
        let directory = paths.stateDataDirectory(workload)
        let slot = try StateSlot.take(in: directory)
        stateSlot = slot
        state = StateService(
            directory: slot.directory, sockets: socketEvents,
            tellLauncher: { [unowned self] in tellLauncher($0, $1) },
            handler: { [unowned self] in handle($0) })
        state?.start()
        if core.configuration.consistency == .witness {
            stateFounding = .joins
            return
        }
        guard core.configuration.consistency == .strong else { return }
        do {
            // With other hosts about, one of them might begin a group of its own. One host alone has the domain's root.
            let mayFound =
                access(paths.rootKeyFile, F_OK) == 0 || access(paths.nodeConfigurationFile, F_OK) != 0
            stateFounding = try GroupFile.beginning(in: directory, of: slot.name, mayFound: mayFound)
        } catch {
            throw SystemError("the state's group isn't known: \(error.stage)", code: error.code)
        }
        if stateFounding == .unknown {
            logger.warning(
                "the state waits for a replica that has it: if there is none yet, say \"mesh state init \(workload)\" on one host"
            )
        }
    }

    /// Called once the listener for `state.mesh` is wanted, possibly before the namespaces exist.
    func startState() {
        guard let state, state.settings == nil, let stateSlot, let domain = credentials?.current.bundle.id,
            let eventual = StateGroup(ReplicaGroup.eventual(of: workload, in: domain)),
            let strong = StateGroup(ReplicaGroup.strong(of: workload, in: domain))
        else { return }
        let isStrong = stateFounding != nil
        let founds: UInt64? = if case .founds(let group) = stateFounding { group } else { nil }
        state.begin(
            StateSettings(
                workload: workload.description, path: stateSlot.directory.path, replica: stateSlot.name,
                group: isStrong ? strong : eventual, otherGroup: isStrong ? eventual : strong,
                configuration: core.configuration.state, address: range.state.description, isStrong: isStrong,
                founds: founds, isGuest: launch.joins && !isKept,
                isWitness: core.configuration.consistency == .witness))
        isStateAwaited = true
        // A long log is read while the workload begins, whose first command waits.
        socketEvents.later(.nanoseconds(Int64(Limits.stateStartTimeout.nanoseconds))) { [unowned self] in
            stateCame()
        }
    }

    private func handle(_ event: StateService.Event) {
        switch event {
        case .report(let report): handle(report)
        case .listens(let listens): feed(listens ? .stateBegan : .stateEnded)
        case .ended(let why): stateEnded(why)
        case .lost(let why):
            // The launcher starts the next sidecar.
            fail("the state can't be saved: \(why)")
            exit(1)
        }
    }

    private func handle(_ report: StateProcessReport) {
        switch report {
        case .send(let message, let replica): feed(.replicate(message, to: replica))
        case .published(let channel, let text): channels.publish((channel, text))
        case .opened:
            stateTrouble = nil
            stateCame()
        case .leads(let leads):
            leadsState = leads
            // A leader has the group on its disk.
            if leads, case .founds = stateFounding { confirmGroup() }
        case .told(let text):
            logger.notice("\(text)")
            tellLauncher(.refused(text))
        case .troubled(let trouble): stateTrouble = trouble
        case .log(let level, let text): logger.log(level: Logger.Level(level), "\(text)")
        case .began, .failed, .role, .startScripts, .endScripts, .working: break
        }
    }

    /// The state's end fails a launch. Once the program runs, only its connections to the state end.
    private func stateEnded(_ why: String?) {
        leadsState = false
        let text =
            why.map { "the state can't be saved: \($0)" } ?? "the state's process has crashed or was killed"
        guard stage != .starting else { return fail(text) }
        guard stateTrouble?.text != text else { return }
        stateTrouble = GroupTrouble(
            kind: .ended, text: text,
            fix: "it is started again from its directory; its clients have to connect again")
        logger.error("\(text); it is started again from its directory")
        tellLauncher(.refused("\(text); it is started again from its directory"))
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
            logger.error("the disk is too slow, the next start takes the state's end from its log")
        }
        // A sidecar that is about to exit has nobody left to tell.
        guard stage != .stopping else { return }
        state.release()
        stateSlot = nil
        leadsState = false
    }

    private func confirmGroup() {
        do { try GroupFile.confirm(in: paths.stateDataDirectory(workload)) } catch {
            logger.warning("the state's group: \(error)")
        }
    }

    private func stateCame() {
        guard isStateAwaited else { return }
        isStateAwaited = false
        becomeReady()
    }

    func listenForState() {
        guard let network, let state, core.configuration.consistency != .witness else { return }
        if network.datapath == .slirp {
            return listenInStack(range.state.address, MeshRange.statePort)
        }
        do {
            let socket = try meshListeners.open(range.state)
            state.listen(socket)
        } catch {
            logger.error("no listener for the state: \(error)")
        }
    }
}
