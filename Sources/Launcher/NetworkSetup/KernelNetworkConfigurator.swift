// The `NetworkConfigurator` that configures network namespaces in the real kernel.

import CLinuxShims
import Glibc
import SystemIO

final class KernelNetworkConfigurator: NetworkConfigurator {
    private var workloadNetlink: RouteNetlink?
    private var meshNetlink: RouteNetlink?
    private(set) var workload: Int32 = -1
    private(set) var mesh: Int32 = -1
    private(set) var tap: Int32 = -1
    /// A netlink socket that is used to delay the workload's connection attempts; -1 if unsupported. The socket is opened in
    /// mesh's own network namespace (M), not in the workload's.
    private(set) var dials: Int32 = -1
    /// A netlink socket in the workload's network namespace (W), used to have the kernel queue packets there.
    private(set) var packets: Int32 = -1

    init() {}

    func enterNewNamespace(_ space: NetworkPlan.Namespace) throws(LaunchFailure) {
        try checked(mesh_unshare(Int32(MESH_NEW_NETWORK)), "cannot create a network namespace") {
            switch $0 {
            case ENOSPC: "raise the sysctl user.max_net_namespaces"
            case EPERM where HostPlatform.current == .container: HostPlatform.adviceForSeccomp
            // AppArmor may allow creating the user namespace but remove its capabilities.
            case EPERM:
                "sysctl kernel.apparmor_restrict_unprivileged_userns=0 (Ubuntu); run `mesh check` for details"
            default: ""
            }
        }
        let descriptor = try checked(
            open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC), "cannot open the new network namespace")
        switch space {
        case .workload:
            workload = descriptor
            workloadNetlink = try RouteNetlink()
            packets = mesh_dials_socket()
        case .mesh:
            mesh = descriptor
            meshNetlink = try RouteNetlink()
            dials = mesh_dials_socket()
        }
    }

    func setSysctl(_ setting: NetworkPlan.Sysctl) throws(LaunchFailure) -> Bool {
        guard !FileBytes.writeKernelSetting("/proc/sys/" + setting.path, to: setting.value) else {
            return true
        }
        if setting.isOptional { return false }
        let code: Int32 = errno
        throw LaunchFailure(
            "cannot set \(setting.path) to \(setting.value): \(errorText(code))",
            fix: code == EROFS ? "mount /proc/sys read-write; " + HostPlatform.current.adviceForProcMount : ""
        )
    }

    func makeVeth() throws(LaunchFailure) {
        let peerIndex: Int32 = try workloadNetlink!.addVeth(
            NetworkPlan.workloadDevice, peer: NetworkPlan.meshDevice, mtu: NetworkPlan.vethMTU,
            peerNamespace: mesh)
        meshNetlink!.cacheIndex(NetworkPlan.meshDevice, index: peerIndex)
        workloadNetlink!.setMaximumGSOSize(NetworkPlan.vethPacketBytes, on: NetworkPlan.workloadDevice)
        meshNetlink!.setMaximumGSOSize(NetworkPlan.vethPacketBytes, on: NetworkPlan.meshDevice)
    }

    func makeTAP() throws(LaunchFailure) {
        tap = try checked(
            mesh_open_tap(NetworkPlan.tapDevice(besideVeth: mesh >= 0)), "cannot open /dev/net/tun")
    }

    func perform(_ placed: NetworkPlan.NamespacedStep) throws(LaunchFailure) {
        switch placed.space {
        case .workload: try KernelNetworkConfigurator.perform(placed.step, workloadNetlink!)
        case .mesh: try KernelNetworkConfigurator.perform(placed.step, meshNetlink!)
        }
    }

    private static func perform(
        _ step: NetworkPlan.Step, _ netlink: RouteNetlink
    ) throws(LaunchFailure) {
        switch step {
        case .up(let device): try netlink.configureLink(device, up: true)
        case .mtu(let device, let bytes): try netlink.configureLink(device, mtu: bytes)
        case .address(let prefix, let device): try netlink.addAddress(prefix, to: device)
        case .route(let route): try netlink.add(route)
        case .portProxyRule(let source): try netlink.addPortProxyRule(from: source)
        }
    }

    func releaseNamespace(_ space: NetworkPlan.Namespace) {
        switch space {
        case .workload:
            workloadNetlink = nil
            close(workload)
            if packets >= 0 { close(packets) }
            workload = -1
            packets = -1
        case .mesh:
            meshNetlink = nil
            close(mesh)
            if dials >= 0 { close(dials) }
            mesh = -1
            dials = -1
        }
    }

    /// Closes all descriptors and netlink sockets, because a copy inherited by a child would keep a namespace alive after the
    /// launcher exits.
    func closeAll() {
        releaseNamespace(.workload)
        releaseNamespace(.mesh)
        if tap >= 0 { close(tap) }
        tap = -1
    }
}
