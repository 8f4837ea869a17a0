// Checks what the kernel allows: namespaces, and the devices of both datapaths.

import Glibc
import HostSupport
import SystemIO
import Workloads

enum NamespaceChecks {
    static func findings(_ probe: NamespaceProbe) -> [CheckFinding] {
        [checkUserNamespaces(probe), checkProcMount(probe), checkVeth(probe), checkTAP(probe)]
    }

    /// Reads an integer from /proc/sys. Returns nil if the kernel doesn't have the setting.
    static func sysctl(_ name: String) -> Int? {
        let path = "/proc/sys/" + name.split(separator: ".").joined(separator: "/")
        guard let bytes = try? FileContent.read(path, atMost: 64) else { return nil }
        return Int(String(decoding: bytes.prefix { $0 != UInt8(ascii: "\n") }, as: UTF8.self))
    }

    static func checkUserNamespaces(_ probe: NamespaceProbe) -> CheckFinding {
        let subject = "user namespaces"
        guard let code = probe.namespaces else {
            return .error(
                subject, "cannot test whether this user can create namespaces", fix: "run mesh check again")
        }
        if code == 0, let refused = probe.maps, refused != 0 {
            return idMappingFailureFinding(errorCode: refused)
        }
        guard code != 0 else {
            let most = sysctl("user.max_user_namespaces").map { ", \($0) at most" } ?? ""
            return .ok(subject, "can be created\(most)")
        }
        if sysctl("kernel.unprivileged_userns_clone") == 0 {
            return .error(
                subject, "disabled for unprivileged users (kernel.unprivileged_userns_clone is 0)",
                fix: "as root: sysctl -w kernel.unprivileged_userns_clone=1")
        }
        for name in ["user", "net", "pid", "mnt"] where sysctl("user.max_\(name)_namespaces") == 0 {
            return .error(
                subject, "disabled (user.max_\(name)_namespaces is 0)",
                fix: "as root: sysctl -w user.max_\(name)_namespaces=65536")
        }
        if sysctl(appArmor) == 1 { return appArmorFinding }
        let why = code == ENOSPC ? "too many exist" : errorText(code)
        return .error(
            subject, "cannot be created: \(why)",
            fix: code == ENOSPC
                ? "as root: raise user.max_user_namespaces (now \(sysctl("user.max_user_namespaces") ?? 0))"
                : HostPlatform.current == .lxc
                    ? HostPlatform.lxc.adviceForProcMount
                    : LinuxSecurityModule.permissionDenialHint() ?? "in a container, "
                        + HostPlatform.adviceForSeccomp)
    }

    private static let appArmor = "kernel.apparmor_restrict_unprivileged_userns"

    /// The finding for AppArmor's restriction in Ubuntu 24.04 and later, under which a user namespace can be created but not used.
    static var appArmorFinding: CheckFinding {
        .error(
            "user namespaces", "AppArmor restricts them, as on Ubuntu 24.04 (\(appArmor) is 1)",
            fix: "as root: sysctl -w \(appArmor)=0, and add the setting to /etc/sysctl.d/60-mesh.conf to "
                + "make it persistent"
        )
    }

    /// The finding for namespaces that can be created, but whose users can't be mapped.
    static func idMappingFailureFinding(
        errorCode code: Int32, appArmorRestriction restriction: Int? = sysctl(appArmor)
    ) -> CheckFinding {
        if restriction == 1 { return appArmorFinding }
        return .error(
            "user namespaces", "can be created, but user IDs can't be mapped: \(errorText(code))",
            fix: "if a security module or container forbids ID mapping, allow it for this user")
    }

    static func checkProcMount(_ probe: NamespaceProbe) -> CheckFinding {
        let subject = "process namespaces"
        switch probe.proc {
        case 0: return .ok(subject, "can mount their own /proc")
        case nil:
            return .note(
                subject, "not tested, because namespaces cannot be created", fix: "see user namespaces")
        case let code?:
            return .error(
                subject, "cannot mount their own /proc: \(errorText(code))",
                fix: HostPlatform.current.adviceForProcMount)
        }
    }

    static func checkVeth(_ probe: NamespaceProbe) -> CheckFinding {
        let subject = "datapath veth"
        switch probe.veth {
        case 0: return .ok(subject, "veth devices can be created")
        case nil:
            return .note(
                subject, "not tested, because namespaces cannot be created", fix: "see user namespaces")
        case EOPNOTSUPP?:
            return .note(
                subject, "the kernel has no veth devices, so the datapath is slirp",
                fix: HostPlatform.current.adviceForMissingModule("veth"))
        case let code?:
            return .note(
                subject, "cannot create a veth device (\(errorText(code))), so the datapath is slirp",
                fix: HostPlatform.current.adviceForMissingModule("veth"))
        }
    }

    static func checkTAP(_ probe: NamespaceProbe) -> CheckFinding {
        let subject = "datapath slirp, egress"
        let path = "/dev/net/tun"
        let without = "so neither the slirp datapath nor egress works"
        guard let status = FileStatus(path) else {
            return .note(
                subject, "\(path) is missing, \(without)",
                fix: HostPlatform.current.adviceForTUN)
        }
        guard status.isCharacterDevice else {
            return .note(
                subject, "\(path) is not a device, \(without)",
                fix: "as root: replace it with the character device 10:200")
        }
        let mode = "0" + String(status.permissions, radix: 8)
        guard access(path, R_OK | W_OK) == 0 else {
            return .note(
                subject, "\(path) has mode \(mode) and is not accessible to this user, \(without)",
                fix: "as root: chmod 0666 \(path)")
        }
        if let code = probe.tap, code != 0 {
            return .note(
                subject, "cannot create a TAP device (\(errorText(code))), \(without)",
                fix: HostPlatform.current.adviceForMissingModule("tun"))
        }
        guard dlopen(StackProcessConstants.library, RTLD_LAZY) != nil else {
            return .note(
                subject, "\(StackProcessConstants.library) can't be loaded, \(without)",
                fix: "as root: apt install libslirp0")
        }
        guard status.permissions == 0o666 else {
            return .note(
                subject, "\(path) has mode \(mode): accessible to this user, but not to all users",
                fix: "as root: chmod 0666 \(path)")
        }
        return .ok(subject, "TAP devices can be created")
    }
}
