// AppArmor and SELinux support: reads a process's security label, and sets the labels of mesh's processes.

import Glibc

package enum LinuxSecurityModule {
    /// The name of the AppArmor profile in Deploy/apparmor/mesh-image. This profile allows everything, and keeps the host's
    /// profiles from attaching to a program by its path.
    package static let imageProfile: String = "mesh-image"

    /// An AppArmor label, such as `unbound (enforce)`.
    package struct AppArmorLabel: Equatable, Sendable {
        package let profile: String
        /// The profile's mode, such as `enforce`; empty for a process without a profile.
        package let mode: String

        package init(_ text: String) {
            let line: Substring = text.prefix { $0 != "\n" }
            guard line.hasSuffix(")"), let space = line.lastIndex(of: " ") else {
                (profile, mode) = (String(line), "")
                return
            }
            (profile, mode) = (String(line[..<space]), String(line[space...].dropFirst(2).dropLast()))
        }

        package var canDeny: Bool { ["enforce", "kill", "mixed"].contains(mode) && profile != imageProfile }
    }

    /// Returns the AppArmor label of a process (by default this one), or nil if AppArmor isn't active.
    package static func appArmorLabel(of process: pid_t? = nil) -> AppArmorLabel? {
        FileBytes.readText("/proc/\(process.map(String.init) ?? "self")/attr/apparmor/current").map(
            AppArmorLabel.init)
    }

    /// Switches this process to the label `unconfined` if it has an AppArmor profile in unconfined mode. mesh's own profile is in
    /// that mode, and only grants user namespaces. Without the switch, children would inherit the profile's label, and confined
    /// daemons accept signals only from unconfined processes.
    package static func dropUnconfinedModeAppArmorProfile() {
        if appArmorLabel()?.mode == "unconfined" { _ = changeProfile(to: "unconfined") }
    }

    /// Enters the AppArmor profile for programs from images. Does nothing if that profile isn't loaded, or if this process is
    /// already confined.
    package static func enterImageProfile() {
        // If an administrator has confined mesh with another profile, stay in that profile.
        guard let current = appArmorLabel(), current.mode.isEmpty || current.mode == "unconfined" else {
            return
        }
        _ = changeProfile(to: imageProfile)
    }

    /// Whether the AppArmor profile for programs from images can be entered; nil if AppArmor isn't active.
    package static var hasImageProfile: Bool? {
        guard appArmorLabel() != nil else { return nil }
        return FileBytes.writeKernelSetting(attribute, to: "permprofile \(imageProfile)")
    }

    /// Returns a hint about the security module that may have caused a permission error, or nil if none confines the process.
    package static func permissionDenialHint(for process: pid_t? = nil) -> String? {
        let log = "denials are in the kernel's log (journalctl -k)"
        if let label = appArmorLabel(of: process) {
            return label.canDeny ? "the AppArmor profile \(label.profile) applies, and its \(log)" : nil
        }
        guard FileBytes.readText("/sys/fs/selinux/enforce") == "1" else { return nil }
        return "SELinux is enforcing, and ausearch -m avc shows its denials"
    }

    private static let attribute: String = "/proc/self/attr/apparmor/current"

    private static func changeProfile(to profile: String) -> Bool {
        FileBytes.writeKernelSetting(attribute, to: "changeprofile \(profile)")
    }
}
