// The builder: a short-lived process that creates the network namespaces and starts init in them.
//
// Theory of operation
//
//   launcher ─ fork ─ builder: enter user namespace A → unshare net (M, mesh's), unshare net (W, the workload's)
//                              → devices, addresses, routes → send descriptors to the launcher → clone init → exit
//
//   Init is cloned as the builder's sibling, so that it is the launcher's child. The builder closes its namespace descriptors
//   first, because inherited copies would keep the namespaces alive after the launcher exits.

import CLinuxShims
import Glibc
import Primitives
import Workloads

struct NamespaceBuilder {
    @Boxed private(set) var plan: LaunchPlan
    let signals: InheritedSignals
    /// The socket to the launcher.
    let channel: Int32
    /// A descriptor for the outer user namespace (A), in which the sidecar runs. See `EarlyLaunch`.
    let userNamespace: Int32
    /// Init's end of its socket to the launcher.
    let initChannel: Int32
    let startPipe: Int32
    /// The launcher's own descriptors, which the builder inherits. The builder closes them, because no other process may hold them.
    let launcherDescriptors: [Int32]

    func run() -> Never {
        for descriptor in launcherDescriptors { close(descriptor) }
        mesh_set_parent_death_signal(SIGKILL)
        do throws(LaunchFailure) {
            try build()
            _exit(0)
        } catch {
            report(.failed(error.description))
            _exit(ExitCode.ownFailure)
        }
    }

    private func build() throws(LaunchFailure) {
        let fileEvents: Int32 = RunOpenInterceptor.makeDescriptor(for: plan)
        try checked(
            mesh_enter_namespace(userNamespace, Int32(MESH_NEW_USER)), "cannot enter the user namespace",
            fix: containerAdvice)
        close(userNamespace)
        let maker = KernelNetworkMaker()
        try makeNetworks(maker)
        maker.closeAll()
        // Clone init as a sibling of this process, so that the launcher is its parent.
        let initProcess = try checked(
            mesh_clone(UInt64(MESH_SIBLING | MESH_NEW_PROCESS_IDS | MESH_NEW_MOUNTS), 0),
            "cannot start the workload's init process"
        ) { ProcessLimits.fix($0) + containerAdvice($0) }
        if initProcess == 0 {
            InitProcess(
                plan: plan, signals: signals, channel: initChannel, start: startPipe, fileEvents: fileEvents
            ).run()
        }
        report(.initial(processID: initProcess))
    }

    private func makeNetworks(_ maker: KernelNetworkMaker) throws(LaunchFailure) {
        var maker = maker
        let network = try NetworkSetup.make(
            plan.configuration.datapath, own: plan.ownAddress, pingGroups: plan.identity.pingGroups,
            hasPortProxy: plan.configuration.hasPortProxy, host: HostSysctls.read(), by: &maker)
        let descriptors = [maker.workload, maker.mesh, maker.tap].filter { $0 >= 0 }
        guard Packet.send(BuilderReport.network(network).encoded(), descriptors: descriptors, to: channel)
        else {
            throw LaunchFailure(
                "cannot pass the workload's network to the launcher: \(errorText(errno))", fix: "")
        }
        if maker.dials >= 0 {
            Packet.send(BuilderReport.dials.encoded(), descriptors: [maker.dials], to: channel)
        }
        if maker.packets >= 0 {
            Packet.send(BuilderReport.packets.encoded(), descriptors: [maker.packets], to: channel)
        }
    }

    private func report(_ report: BuilderReport) { Packet.send(report.encoded(), to: channel) }
}
