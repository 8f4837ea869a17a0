// The workload's state at `state.mesh`: its folder, its service, and its way to the other replicas.

import CLinuxShims
import Glibc
import Logging
import NIOCore
import Primitives
import ReplicatedState
import SidecarProtocol
import StateFiles
import Transport

extension Driver {
    /// Takes a folder for this replica, before the certificate is asked for, which names its slot.
    func takeStateSlot() throws(SystemError) {
        guard core.configuration.hasState else { return }
        let folder = paths.stateDataFolder(workload)
        let slot = try StateSlot.take(in: folder)
        stateSlot = slot
        if core.configuration.consistency == .witness {
            stateFounding = .joins
            return
        }
        guard core.configuration.consistency == .strong else { return }
        do {
            // With other hosts about, one of them might begin a group of its own. One host alone has the domain's root.
            let mayFound =
                access(paths.rootKeyFile, F_OK) == 0 || access(paths.nodeConfigurationFile, F_OK) != 0
            stateFounding = try GroupFile.beginning(in: folder, of: slot.name, mayFound: mayFound)
        } catch {
            throw SystemError("the state's group isn't known: \(error.stage)", code: error.code)
        }
        if stateFounding == .unknown {
            logger.warning(
                "the state waits for a replica that has it: if there is none yet, say \"mesh state init \(workload)\" on one host"
            )
        }
    }

    /// Once the listener for `state.mesh` is wanted, and before the namespaces may be there.
    func startState() {
        guard state == nil, let stateSlot, let domain = credentials?.current.bundle.id,
            let eventual = StateGroup(ReplicaGroup.eventual(of: workload, in: domain)),
            let strong = StateGroup(ReplicaGroup.strong(of: workload, in: domain))
        else { return }
        let settings = StateService.Settings(
            workload: workload.description, slot: stateSlot, group: stateFounding == nil ? eventual : strong,
            otherGroup: stateFounding == nil ? strong : eventual, configuration: core.configuration.state,
            founding: stateFounding,
            isGuest: launch.joins && !isKept, isWitness: core.configuration.consistency == .witness,
            outbox: channels.outbox)
        do {
            state = try StateService(
                settings, address: range.state, logger: logger, eventLoop: loop
            ) { [unowned self] in handle($0) }
            isStateAwaited = true
            // A long log is read while the workload begins, whose first command waits.
            loop.assumeIsolated().scheduleTask(in: .nanoseconds(Int64(Limits.stateStartPatience.nanoseconds)))
            {
                [unowned self] in stateCame()
            }
            // Sessions with other replicas may be up already, of which it hears now.
            feed(.stateBegan)
        } catch {
            logger.error("no state: \(error)")
        }
    }

    private func handle(_ event: StateService.Event) {
        switch event {
        case .send(let message, let replica): feed(.replicate(message, to: replica))
        case .opened: stateCame()
        case .leads(let leads):
            leadsState = leads
            // Who leads has the group on its disk.
            if leads, case .founds = stateFounding { confirmGroup() }
        case .told(let text): tellLauncher(.refused(text))
        case .troubled(let trouble): stateTrouble = trouble
        case .failed(let why):
            // Better no sidecar than one that forgets what it has said.
            fail("the state can't be kept: \(why)")
            exit(1)
        }
    }

    /// Other replicas may need this one for a moment more, and are told that it ends.
    func leaveState() {
        guard let state else { return }
        leadsState = true
        state.leave()
    }

    private func confirmGroup() {
        do { try GroupFile.confirm(in: paths.stateDataFolder(workload)) } catch {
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
            return listenInStack(range.state.address, SidecarCore.statePort)
        }
        do {
            let socket = try meshListeners.open(range.state)
            state.listen(socket)
        } catch {
            logger.error("no listener for the state: \(error)")
        }
    }
}
