// AppArmor and SELinux: the label of a process, and which label mesh's processes take.

import Glibc

package enum SecurityModule {
    /// The profile of Deploy/apparmor/mesh-image. It allows everything, and keeps the host's profiles from attaching by path.
    package static let imageProfile: String = "mesh-image"

    /// An AppArmor label, such as `unbound (enforce)`.
    package struct Label: Equatable, Sendable {
        package let profile: String
        /// Empty for a process without a profile.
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

    /// Nil if AppArmor isn't active.
    package static func label(of process: pid_t? = nil) -> Label? {
        FileBytes.text("/proc/\(process.map(String.init) ?? "self")/attr/apparmor/current").map(Label.init)
    }

    /// Leaves a profile that only grants user namespaces, as mesh's own does. Confined daemons accept signals from
    /// unconfined processes only, and this label would be inherited.
    package static func leaveGrantingProfile() {
        if label()?.mode == "unconfined" { _ = change(to: "unconfined") }
    }

    /// For a process that is about to execute a program of an image. Does nothing if the profile isn't loaded.
    package static func enterImageProfile() {
        // A profile that an administrator has put around mesh stays in force.
        guard let current = label(), current.mode.isEmpty || current.mode == "unconfined" else { return }
        _ = change(to: imageProfile)
    }

    /// Whether programs of images get their profile; nil if AppArmor isn't active.
    package static var hasImageProfile: Bool? {
        guard label() != nil else { return nil }
        return FileBytes.set(attribute, to: "permprofile \(imageProfile)")
    }

    /// Names the module that may have caused a permission error; nil if none confines that process.
    package static func suspect(confining process: pid_t? = nil) -> String? {
        let log = "denials are in the kernel's log (journalctl -k)"
        if let label = label(of: process) {
            return label.canDeny ? "the AppArmor profile \(label.profile) applies, and its \(log)" : nil
        }
        guard FileBytes.text("/sys/fs/selinux/enforce") == "1" else { return nil }
        return "SELinux is enforcing, and ausearch -m avc shows its denials"
    }

    private static let attribute: String = "/proc/self/attr/apparmor/current"

    private static func change(to profile: String) -> Bool {
        FileBytes.set(attribute, to: "changeprofile \(profile)")
    }
}
