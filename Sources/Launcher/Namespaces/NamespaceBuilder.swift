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
    /// The socket over which this process, the namespace builder, talks to the launcher.
    let channel: Int32
    /// A descriptor for the user namespace in which the sidecar runs. This is the outer user namespace, called A in
    /// `EarlySidecarAndDirectory`.
    let userNamespace: Int32
    /// Init's end of its socket to the launcher.
    let initChannel: Int32
    let startPipe: Int32
    /// The launcher's descriptors that the builder inherits but must not hold. The builder closes them first.
    let launcherDescriptors: [Int32]

    func run() -> Never {
        for descriptor in launcherDescriptors { close(descriptor) }
        mesh_set_parent_death_signal(SIGKILL)
        do throws(LaunchFailure) {
            try createNetworkNamespacesAndInit()
            _exit(0)
        } catch {
            sendToLauncher(.failed(error.description))
            _exit(ExitCode.ownFailure)
        }
    }

    private func createNetworkNamespacesAndInit() throws(LaunchFailure) {
        let fileEvents: Int32 = RunDirectoryOpenInterceptor.makeFileEventsDescriptorIfNeeded(for: plan)
        try checked(
            mesh_enter_namespace(userNamespace, Int32(MESH_NEW_USER)), "cannot enter the user namespace",
            fix: adviceIfDeniedByContainer)
        close(userNamespace)
        let maker = KernelNetworkConfigurator()
        try createAndSendNetworks(using: maker)
        maker.closeAll()
        // Clone init as a sibling of this process, so that the launcher is its parent.
        let initProcess = try checked(
            mesh_clone(UInt64(MESH_SIBLING | MESH_NEW_PROCESS_IDS | MESH_NEW_MOUNTS), 0),
            "cannot start the workload's init process"
        ) { ProcessLimitAdvice.advice(forErrno: $0) + adviceIfDeniedByContainer(errorCode: $0) }
        if initProcess == 0 {
            WorkloadInitProcess(
                plan: plan, signals: signals, channel: initChannel, start: startPipe, fileEvents: fileEvents
            ).run()
        }
        sendToLauncher(.initial(processID: initProcess))
    }

    private func createAndSendNetworks(using maker: KernelNetworkConfigurator) throws(LaunchFailure) {
        var maker = maker
        let network = try NetworkSetup.createNetworkNamespaces(
            datapath: plan.configuration.datapath, addresses: plan.ownAddress,
            pingGroups: plan.identity.pingGroups,
            hasPortProxy: plan.configuration.hasPortProxy, hostSysctls: HostSysctls.read(), using: &maker)
        let descriptors = [maker.workload, maker.mesh, maker.tap].filter { $0 >= 0 }
        guard
            UnixSocketPacket.send(
                BuilderToLauncherMessage.network(network).encoded(), descriptors: descriptors, to: channel)
        else {
            throw LaunchFailure(
                "cannot pass the workload's network to the launcher: \(errorText(errno))", fix: "")
        }
        if maker.dials >= 0 {
            UnixSocketPacket.send(
                BuilderToLauncherMessage.dials.encoded(), descriptors: [maker.dials], to: channel)
        }
        if maker.packets >= 0 {
            UnixSocketPacket.send(
                BuilderToLauncherMessage.packets.encoded(), descriptors: [maker.packets], to: channel)
        }
    }

    private func sendToLauncher(_ report: BuilderToLauncherMessage) {
        UnixSocketPacket.send(report.encoded(), to: channel)
    }
}
